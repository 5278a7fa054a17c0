"""Why a starting worker has not linked to any of the addresses in its `url`."""

from collections.abc import Iterable

from .._base.errors import StarlingError
from .._base.options import Address
from .upgrade import Refused


def _is_permanent(failure: StarlingError) -> bool:
    return failure.code == "link_refused" or (isinstance(failure, Refused) and failure.permanent)


class SeedFailures:
    def __init__(self, seeds: Iterable[Address]) -> None:
        self._failures: dict[Address, StarlingError | None] = dict.fromkeys(seeds)

    def note(self, seed: Address, failure: StarlingError) -> None:
        self._failures[seed] = failure

    def are_final(self) -> bool:
        """Whether every seed has failed, and one in a way that a retry cannot fix."""
        failures = [failure for failure in self._failures.values() if failure]
        return len(failures) == len(self._failures) and any(map(_is_permanent, failures))

    def summary(self) -> StarlingError:
        failures = {seed: failure or StarlingError("timeout", "no reply") for seed, failure in self._failures.items()}
        causes = "; ".join(f"{seed}: {failure}" for seed, failure in failures.items())
        return StarlingError(max(failures.values(), key=_is_permanent).code, f"cannot link to {causes}")
