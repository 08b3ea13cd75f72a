"""This folder is on the import path, so the tests of all families of strategies share its checkers."""
