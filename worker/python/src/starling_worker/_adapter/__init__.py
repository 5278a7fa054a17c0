"""Sends the application's emits and room changes to the nodes, from a server or from a process without clients."""
