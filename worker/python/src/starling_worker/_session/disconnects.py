"""Runs a server's disconnect handlers. Before version 5.12, python-socketio has no reason for a disconnect."""

from typing import Any


def has_reasons(server: object) -> bool:
    return hasattr(server, "reason")


def end_socket(server: Any, eio_sid: str, namespace: str, reason: str) -> Any:
    return server._handle_disconnect(eio_sid, namespace, *_arguments(server, reason))


def end_connection(server: Any, eio_sid: str, reason: str | None) -> Any:
    return server._handle_eio_disconnect(eio_sid, *_arguments(server, reason))


def _arguments(server: object, reason: str | None) -> list[str | None]:
    return [reason] if has_reasons(server) else []
