"""How a worker shares its event loop between queued client packets and other tasks."""

import math

from starling_worker._base.pacing import next_size
from starling_worker._link.inbox import in_turn, waiting
from starling_worker._link.link import Link
from starling_worker._wire.fields import Packet
from starling_worker._wire.incoming import Closed, Cluster, Data, FromOne, Probe
from test_core import OPTIONS


def test_a_batch_takes_ten_milliseconds_or_nine_times_as_long_as_the_other_tasks() -> None:
    assert next_size(16, 0.016, 0) == 10
    assert next_size(16, 0.5, 0) == 1
    assert next_size(16, 0.016, 0.01) == 90
    assert next_size(16, 0, 0) == 128


def test_only_membership_updates_and_frames_from_other_nodes_overtake_queued_packets() -> None:
    link = Link(OPTIONS.seeds[0], OPTIONS)
    data = [Data(conn, None, Packet("2[]", ()), 1) for conn in range(4)]
    cluster, carried, closed = Cluster({}), FromOne(1, b""), Closed(0, "transport close")
    frames = [*data[:3], Probe(), cluster, closed, carried]
    assert [*in_turn(link, iter(frames), 1)] == [data[0], cluster, carried]
    assert [*waiting(link, 1)] == [data[1]]
    assert [*in_turn(link, iter(data[3:]), 0)] == []
    assert [*in_turn(link, iter([closed]), math.inf)] == [data[2], Probe(), closed, data[3], closed]
