"""What goes wrong while customers buy. Each function ends its fault before it returns."""

import os
import signal
from collections.abc import Iterator
from contextlib import contextmanager

from local.process import wait_for
from local.shop import Shop
from tests.counts import mails, records
from tests.customers import Customers

# While the test holds the lock with a trigger's number, that trigger stops its statement.
GATES = """
    CREATE FUNCTION gate() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        PERFORM pg_advisory_xact_lock_shared(TG_ARGV[0]::bigint);
        RETURN NULL;
    END $$;
    CREATE TRIGGER gate AFTER DELETE ON outbox FOR EACH ROW EXECUTE FUNCTION gate(1);
    CREATE CONSTRAINT TRIGGER gate AFTER INSERT ON invoices INITIALLY DEFERRED
        FOR EACH ROW EXECUTE FUNCTION gate(2)"""
RELAY_HAS_PUBLISHED = 1
BILLING_COMMITS = 2


@contextmanager
def held_at(shop: Shop, gate: int) -> Iterator[None]:
    with shop.postgres.connect() as database:
        database.execute("SELECT pg_advisory_lock(%s)", (gate,))
        waiting = "SELECT 1 FROM pg_locks WHERE objid = %s AND NOT granted"
        wait_for(f"a service at gate {gate}", lambda: database.execute(waiting, (gate,)).rowcount)
        yield


def kill_every_service(shop: Shop, customers: Customers) -> None:
    """At the worst moment: an invoice commits without an ack, and a published row stays."""
    with held_at(shop, BILLING_COMMITS), held_at(shop, RELAY_HAS_PUBLISHED):
        for service in shop.services.values():
            service.stop(signal.SIGKILL)

    for service in shop.services.values():
        service.start()


def kill_all_brokers(shop: Shop, customers: Customers) -> None:
    """`quorate dev` restarts them. The order and the scan come before that."""
    restarts = shop.cluster.events("broker_start")
    starts = shop.cluster.events("ready")[0]["brokers"] + restarts
    pids = {start["id"]: start["pid"] for start in starts}
    for pid in pids.values():
        os.kill(pid, signal.SIGKILL)

    customers.buy()
    wanted = len(restarts) + len(pids)
    wait_for("the restarts", lambda: len(shop.cluster.events("broker_start")) >= wanted)


def stop_the_database(shop: Shop, customers: Customers) -> None:
    with held_at(shop, BILLING_COMMITS):
        shop.postgres.server.stop(signal.SIGQUIT)

    wait_for("a failed attempt", lambda: "error connecting" in billing_jobs(shop))
    shop.postgres.server.start()
    shop.postgres.server.wait_until(shop.postgres.is_ready)


def billing_jobs(shop: Shop) -> str:
    return shop.cluster.run("--json", "group", "jobs", "billing")


def pause_billing(shop: Shop, customers: Customers) -> None:
    def unbilled() -> set[str]:
        mailed = set(mails(shop))
        return mailed - {id for (id,) in shop.postgres.query("SELECT order_id FROM invoices")}

    shop.cluster.run("group", "pause", "billing")
    wait_for("orders with a mail and no invoice", lambda: len(unbilled()) >= 4)
    shop.cluster.run("group", "resume", "billing")


def hang_a_handler(shop: Shop, customers: Customers) -> None:
    """Until a second attempt runs, and waits for the first one's row in the ledger."""
    sql = "SELECT 1 FROM pg_stat_activity WHERE usename = 'billing' AND wait_event = %s"
    with held_at(shop, BILLING_COMMITS):
        wait_for("a second attempt", lambda: shop.postgres.query(sql, "transactionid"))


def redrive_dead_letters(shop: Shop, customers: Customers) -> None:
    bouncing = shop.directory / "bouncing.txt"
    bouncing.write_text("bob@example.org\n")
    id = customers.buy("bob@example.org")

    def dead_letters() -> set[str]:
        return {record["value"] for record in records(shop, "mail.failed") if record["key"] == id}

    wait_for("three dead letters", lambda: len(dead_letters()) == 3)
    assert id not in mails(shop)

    bouncing.write_text("")
    shop.cluster.run("group", "redrive", "mail", "--dead-letters")


def write_an_oversized_row(shop: Shop, customers: Customers) -> None:
    ((id,),) = shop.postgres.query(
        """INSERT INTO outbox (key, value, headers) VALUES ('large', repeat('x', 2000000), '{}')
           RETURNING id"""
    )
    moved = "SELECT 1 FROM outbox_refused WHERE id = %s AND id NOT IN (SELECT id FROM outbox)"
    wait_for("the row to be moved aside", lambda: shop.postgres.query(moved, id))


def freeze_a_worker_and_a_relay(shop: Shop, customers: Customers) -> None:
    """Until the other instances have billed ten new orders."""
    frozen = [shop.services[name].child for name in ("billing-1", "relay-1")]
    for child in frozen:
        child.send_signal(signal.SIGSTOP)

    try:
        ids = [customers.buy() for _ in range(10)]
        billed = "SELECT DISTINCT order_id FROM invoices WHERE order_id = ANY(%s)"
        wait_for("the other instances", lambda: len(shop.postgres.query(billed, ids)) == len(ids))
    finally:
        for child in frozen:
            child.send_signal(signal.SIGCONT)


SHORT_RUN = [
    kill_every_service,
    write_an_oversized_row,
    redrive_dead_letters,
    pause_billing,
    hang_a_handler,
    stop_the_database,
    kill_all_brokers,
]
ALL = [*SHORT_RUN, freeze_a_worker_and_a_relay]
