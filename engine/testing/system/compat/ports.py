"""All suites reserve ports and run Weir in one way, that of operations/nodes.py."""

import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "operations"))
from nodes import Server, free_port

__all__ = ["Server", "free_port"]
