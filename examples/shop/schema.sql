CREATE TABLE orders (
    id text PRIMARY KEY,
    email text NOT NULL,
    apples integer NOT NULL,
    cents integer NOT NULL,
    status text NOT NULL DEFAULT 'placed',
    -- The topics from which a notice has arrived.
    notices text[] NOT NULL DEFAULT '{}',
    -- The trace context of the request that placed the order. All its events continue that trace.
    trace jsonb NOT NULL
);

CREATE TABLE outbox (
    number bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    id uuid NOT NULL DEFAULT gen_random_uuid(),
    key text NOT NULL,
    value text NOT NULL,
    headers jsonb NOT NULL
);
CREATE TABLE outbox_refused (LIKE outbox, reason text NOT NULL);

-- Each event that billing has handled. `id` is that of its row in the outbox.
CREATE TABLE ledger (
    id text PRIMARY KEY,
    number bigint GENERATED ALWAYS AS IDENTITY,
    order_id text NOT NULL,
    status text NOT NULL
);

-- `order_id` is not unique here, so that the test would see a second invoice.
CREATE TABLE invoices (
    number bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    order_id text NOT NULL,
    cents integer NOT NULL
);

CREATE USER web;
GRANT SELECT, INSERT ON orders TO web;
GRANT INSERT ON outbox TO web;

CREATE USER fulfilment;
GRANT SELECT, UPDATE ON orders TO fulfilment;
GRANT INSERT ON outbox TO fulfilment;

CREATE USER relay;
GRANT SELECT, UPDATE, DELETE ON outbox TO relay;
GRANT INSERT ON outbox_refused TO relay;
-- A plan that was made for the empty outbox would read the whole backlog in each round.
ALTER ROLE relay SET enable_seqscan = off;

CREATE USER billing;
GRANT SELECT, INSERT ON ledger, invoices TO billing;
-- A query that hangs fails its attempt, and frees its handler.
ALTER ROLE billing SET statement_timeout = '3s';

-- Releases the locks of a frozen process. The relay may wait 30 s for a receipt.
ALTER ROLE web SET idle_in_transaction_session_timeout = '45s';
ALTER ROLE fulfilment SET idle_in_transaction_session_timeout = '45s';
ALTER ROLE relay SET idle_in_transaction_session_timeout = '45s';
ALTER ROLE billing SET idle_in_transaction_session_timeout = '45s';
