"""Each job imports its own libraries. Where it can, its size enlarges one input instead of repeating a small one."""
