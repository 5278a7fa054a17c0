"""The exceptions of this package."""


class StarlingError(Exception):
    """A failure of the worker or of a request. `code` is the node's error code, or one of the worker's own."""

    def __init__(self, code: str, message: str) -> None:
        super().__init__(code, message)
        self.code = code
        self.message = message

    def __str__(self) -> str:
        return self.message


class ProtocolError(StarlingError):
    """A node sent bytes that the worker protocol does not allow."""

    def __init__(self, message: str) -> None:
        super().__init__("protocol_error", message)
