"""Implements `identify`, and makes a socket visible to a `count` or `presence` query from its own connect handler."""

from collections.abc import Hashable

from .._base.identity import Declined, Identity
from .._wire.convert import room_name
from .connection import Admission, connecting_sid, released_sids
from .sockets import Sockets


def identify(sockets: Sockets, sid: str, namespace: str, identity: Identity) -> None:
    with sockets.lock:
        socket = sockets.find_own(sid, namespace)
        if socket is None:
            sockets.check_namespace(sid, namespace)
            return
        connection = socket.connection
        if socket.parked or connection.closing or connection.released or sid in released_sids.get():
            return
        if (frame := socket.restoring) and (saved := connection.saved_identity):
            if not frame.recovers:
                # Keep the saved user, because the connect handler sees the original handshake, which predates any
                # sign-out or change of user.
                identity = saved
            elif identity.user != saved.user:
                connection.declined = True
                sockets.sessions.empty(socket)
                raise Declined
        previous, socket.identity = socket.identity, identity
        if identity != previous and socket.admission is not Admission.PENDING:
            # Save the session before sending the identity. If the worker crashes between the two frames, the next
            # worker then finds the new identity in the saved state, and sends it.
            sockets.sessions.save(connection)
            sockets.send_identity(socket)


def admit_caller(sockets: Sockets, namespace: str, room: Hashable) -> None:
    """Admits a socket early, so that a query from its own connect handler includes it.

    This applies if the handler has put the socket in `room` or, without a room, has called `identify`.
    """
    socket = sockets.find(connecting_sid.get(), namespace)
    if socket is None or socket.admission is not Admission.PENDING or socket.declined:
        return
    is_named = socket.identity is not None
    if socket.restoring and socket.restoring.recovers and socket.connection.saved_identity and not is_named:
        # Do not admit the socket before `identify`, which may show that the recovered session is another user's.
        return
    if room is None:
        is_changed = is_named
    else:
        # Count only the handler's own joins: restoring the socket has already listed each of its rooms once.
        is_entered = socket.early_rooms.count(room) > (room_name(room) in socket.restored_rooms)
        is_changed = is_entered and sockets.is_member(socket, room)
    if is_changed:
        sockets.admit_early(socket)
