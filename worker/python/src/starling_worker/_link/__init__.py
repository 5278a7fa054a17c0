"""The links to the nodes: dialling, the backlog of unconfirmed operations, and requests."""
