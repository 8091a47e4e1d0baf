"""Suite `power-loss`: power losses of real file systems under load."""
