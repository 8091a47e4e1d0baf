"""Runs the commands of the README and of the operator's guide. `page.py` describes how a page is marked."""
