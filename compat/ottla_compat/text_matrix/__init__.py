"""Suite `text-matrix`: every client with every codec."""
