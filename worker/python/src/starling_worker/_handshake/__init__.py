"""Passes handshakes through the application's HTTP server and middleware, and describes the application to nodes."""
