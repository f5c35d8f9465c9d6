"""The services that own the table `orders` and its outbox."""
