"""Passes handshakes through the application's HTTP server and middleware, and reports its settings to the nodes."""
