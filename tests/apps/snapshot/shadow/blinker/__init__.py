"""Takes the place of the package of that name, if this directory is on the path."""

from unittest.mock import MagicMock

Namespace = MagicMock
