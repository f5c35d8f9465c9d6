"""The parts of bench/interfaces.py. `table` says what is measured, and `measurement` how."""
