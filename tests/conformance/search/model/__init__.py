"""What each caller must see, by the manual's promises. It has no I/O and no clock."""
