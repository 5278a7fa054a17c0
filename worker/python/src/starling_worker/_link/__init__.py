"""The links to the nodes: how they open, what waits for them, and the requests that they carry."""
