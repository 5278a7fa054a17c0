"""TLS for a link: the name that a node's certificate must have, the remedies for failures, and a stream for threads."""

import contextlib
import hmac
import socket
import ssl
import threading
from collections.abc import Callable, Iterable

from .._base.errors import StarlingError
from .._base.options import Address

_REFUSED = "link_refused"

_CHUNK = 1 << 16
# OpenSSL's codes for a certificate of another host name and of another address.
_MISMATCHES = (62, 64)
_TAG_BYTES = 32


class OtherSecretError(ConnectionError):
    """A node's certificate was not signed with this process's key, as if the node has another cluster secret."""


def context_at(address: Address, configured: ssl.SSLContext | None) -> ssl.SSLContext | None:
    """The TLS context for a connection to `address`. Call `verify` after the handshake, before sending anything."""
    if not address.is_worker_port:
        return configured
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context


def verify(address: Address, key: str | None, session: "ssl.SSLObject | ssl.SSLSocket") -> None:
    """Checks that the node at a worker port has this worker's cluster secret.

    The node's certificate ends in two HMACs of its other bytes, so that either secret works during a rotation.
    """
    if not address.is_worker_port:
        return
    certificate = session.getpeercert(True) or b""
    signed, tags = certificate[: -2 * _TAG_BYTES], certificate[-2 * _TAG_BYTES :]
    expected = hmac.digest((key or "").encode(), signed, "sha256")
    if not key or not any(hmac.compare_digest(tag, expected) for tag in (tags[:_TAG_BYTES], tags[_TAG_BYTES:])):
        raise OtherSecretError("the node has another STARLING_SECRET")


def context_for(seed: Address, given: ssl.SSLContext | None) -> ssl.SSLContext | None:
    if given and not seed.secure:
        raise ValueError("tls needs a url that starts with https")
    return (given or ssl.create_default_context()) if seed.secure else None


def server_name(address: Address, seeds: Iterable[Address]) -> str:
    """The name that a node's certificate must have.

    For an IP address it is the first host name among the seeds, if any, because certificates rarely list addresses.
    """
    return next((each.host for each in (address, *seeds) if each.is_name), address.host)


def explain(error: OSError) -> StarlingError | None:
    """The cause and the remedy, if a TLS handshake has failed in a way that a retry cannot fix."""
    if isinstance(error, OtherSecretError):
        return StarlingError(_REFUSED, str(error))
    if isinstance(error, ssl.SSLCertVerificationError):
        remedy = "pass a private authority in tls or in SSL_CERT_FILE"
        if error.verify_code in _MISMATCHES:
            remedy = "it must be valid for the host in the worker's url, or in the node's server.admin_url"
        return StarlingError(_REFUSED, f"the node's TLS certificate was refused ({error.verify_message}); {remedy}")
    if getattr(error, "reason", None) in ("WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE", "PACKET_LENGTH_TOO_LONG"):
        return StarlingError(
            _REFUSED,
            "the url is https, but this port has no TLS; set server.admin_tls on every node, "
            "or set each node's server.admin_url to a TLS proxy of its own",
        )
    return None


class TlsStream:
    """A TLS stream that one thread may read while another writes, which is not safe with `ssl.SSLSocket`.

    The lock covers OpenSSL's state, and is never held during I/O. Output that a read causes is sent by the next write.
    """

    def __init__(
        self, stream: socket.socket, context: ssl.SSLContext, name: str, check: Callable[[ssl.SSLObject], None]
    ) -> None:
        """Performs the handshake, and passes the session to `check`."""
        self._stream = stream
        self._lock = threading.Lock()
        self._input, self._output = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._input, self._output, server_hostname=name)
        while True:
            with contextlib.suppress(ssl.SSLWantReadError):
                self._tls.do_handshake()
                check(self._tls)
                return
            stream.sendall(self._output.read())
            if not self._fill():
                raise ConnectionError("the connection ended during the TLS handshake")

    def recv(self, size: int) -> bytes:
        while True:
            with self._lock, contextlib.suppress(ssl.SSLWantReadError):
                return self._tls.read(size)
            if not self._fill():
                return b""

    def sendall(self, data: bytes | bytearray) -> None:
        rest = memoryview(data)
        while rest:
            with self._lock:
                rest = rest[self._tls.write(rest[:_CHUNK]) :]
                encrypted = self._output.read()
            self._stream.sendall(encrypted)

    def shutdown(self, how: int) -> None:
        self._stream.shutdown(how)

    def _fill(self) -> bool:
        received = self._stream.recv(_CHUNK)
        with self._lock:
            self._input.write(received)
        return bool(received)
