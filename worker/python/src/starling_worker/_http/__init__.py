"""The application's HTTP server. Each module that has a server's name holds all uses of that server's internals."""
