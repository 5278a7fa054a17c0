"""Passes the frames of each connection to the application's handlers."""
