"""Suite `console`: the web console, driven by headless Chromium."""
