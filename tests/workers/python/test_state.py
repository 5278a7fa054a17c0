"""The encoding of saved sessions."""

from collections import defaultdict
from datetime import UTC, date, datetime
from decimal import Decimal
from http import HTTPStatus
from uuid import UUID

import pytest
from starling_worker._wire import state as _state

FORMAT_1 = (
    b'python/1:{"dict":[["socketio",{"dict":[[1,[null,true,1.0,"\\ud800"]],[{"tuple":[2]},{"bytes":"/w=="}],'
    b'["set",[{"set":[3]},{"frozenset":[]},{"Decimal":"1.10"},{"UUID":"00000000-0000-0000-0000-000000000001"}]],'
    b'["times",[{"date":"2020-01-02"},{"datetime":"2020-01-02 00:00:00+00:00"}]]]}]]}'
)
SESSION = {
    1: [None, True, 1.0, "\ud800"],
    (2,): b"\xff",
    "set": [{3}, frozenset(), Decimal("1.10"), UUID(int=1)],
    "times": [date(2020, 1, 2), datetime(2020, 1, 2, tzinfo=UTC)],
}


def test_format_1_keeps_values_and_types():
    assert _state.encode({"socketio": SESSION}) == FORMAT_1
    assert repr(_state.decode(FORMAT_1)) == repr({"socketio": SESSION})


def test_values_that_would_change_are_refused():
    cycle = []
    cycle.append(cycle)
    for value in (object(), defaultdict(list), HTTPStatus.OK, cycle, "x" * (1 << 20)):
        with pytest.raises(ValueError):
            _state.encode({"socketio": value})


@pytest.mark.parametrize("state", [b"", b'{"data":{}}', b"python/1:{", b'python/1:{"other":1}', b"python/1:5"])
def test_foreign_states_are_refused(state):
    with pytest.raises(ValueError):
        _state.decode(state)
