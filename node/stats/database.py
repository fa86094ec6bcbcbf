"""The layout of the SQLite file with a node's traffic. The collector writes it, and the API reads it.

Figures are kept in four tiers, from fine and short to coarse and long. Those of the current minute are in the tier
``OPEN`` only, so that a flush writes little. They move to all four when the minute is over. Readers add both.
"""

from typing import Literal, NamedTuple

from node.stats.samples import DAY_S

FILE_NAME = "traffic.sqlite"
VERSION = 4
BYTES_MAX = 256 * 2**20
ALL_ZONES = " "
"""The zone of the figures for the whole node. No name is written like this."""
RECENT_MAX = 5_000
"""Number of samples that are kept for the live view."""


class Tier(NamedTuple):
    """A resolution of the history; all times in seconds."""

    span_s: int
    count_step_s: int
    top_step_s: int
    """A multiple of ``count_step_s``: top keys need far more space than counts."""

    def first_s(self, now_s: float, span_s: float) -> int:
        """Return the start of the period in which the last ``span_s`` seconds begin."""
        return int(now_s - span_s) // self.top_step_s * self.top_step_s


TIERS = (
    Tier(3_600, 60, 300),
    Tier(DAY_S, 900, 3_600),
    Tier(7 * DAY_S, 3_600, 21_600),
    Tier(30 * DAY_S, 21_600, DAY_S),
)
OPEN = 0
OPEN_STEP_S = 60

Topic = Literal["name", "zone", "client", "class", "type", "name-client"]
"""What a table of top keys counts. A key is the rcode, a space and the value; ``name-client`` has two values."""

# The column ``tier`` has the ``span_s`` of a tier, or ``OPEN``.
# ``tops.counts`` has the queries by rcode and value, so that readers need not split each key of each period.
# The table ``zones`` tells since when a zone's name has traffic, so that readers notice a former zone of that name.
SCHEMA = f"""
BEGIN;
CREATE TABLE counts (tier INT, start_s INT, zone TEXT, rcode TEXT, queries INT,
    PRIMARY KEY (tier, start_s, zone, rcode)) WITHOUT ROWID;
CREATE TABLE recorded (tier INT, start_s INT, seconds REAL, PRIMARY KEY (tier, start_s)) WITHOUT ROWID;
CREATE TABLE tops (tier INT, start_s INT, zone TEXT, topic TEXT, size INT, floor INT, counts TEXT, credits TEXT,
    PRIMARY KEY (tier, start_s, zone, topic));
CREATE TABLE zones (zone TEXT PRIMARY KEY, first_s INT, last_day INT) WITHOUT ROWID;
CREATE TABLE recent (number INTEGER PRIMARY KEY, time_s REAL, name TEXT, type INT, rcode TEXT, zone TEXT,
    client_class TEXT, network TEXT, protocol TEXT, weight INT);
CREATE TABLE progress (only INTEGER PRIMARY KEY, flushed_s REAL);
PRAGMA user_version = {VERSION};
COMMIT;
"""
