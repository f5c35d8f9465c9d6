"""The parts of bench/counts.py."""
