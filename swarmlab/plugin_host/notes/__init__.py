"""Notes for authors whose code runs without a fault, but slowly or probably not as they meant."""
