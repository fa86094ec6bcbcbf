"""Write the list of metrics in docs/reference/monitoring.md: python scripts/make_metrics_table.py."""

import sys
from pathlib import Path

from tests.docs.metrics import table

ROOT = Path(__file__).resolve().parent.parent
sys.path.insert(0, str(ROOT))


PAGE = ROOT / "docs" / "reference" / "monitoring.md"

if __name__ == "__main__":
    text, _, _ = PAGE.read_text().partition("| metric | labels | value |\n")
    PAGE.write_text(text + table())
