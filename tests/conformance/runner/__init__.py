"""Plays scenarios of consumer groups through each client; see ../README.md."""
