"""Lets the application's HTTP server and its guards decide about a client, and describes the application."""
