"""Suite `isolation`: hostile users beside a good tenant."""
