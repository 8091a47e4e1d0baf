"""Suite `checkers`: unit tests of the history checkers."""
