"""Notes for authors whose code runs without errors, but slowly or probably not as they intended."""
