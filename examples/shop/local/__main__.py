"""Runs the shop until Ctrl-C, and restarts a service that ends."""

import shlex
import shutil
import time
from contextlib import ExitStack, suppress

from local.shop import WEBHOOK, Shop


def shell_setup(shop: Shop) -> str:
    """What the commands of the README need."""
    variables = {
        "SHOP": shop.url,
        "DATABASE": shop.postgres.address("postgres"),
        "WEBHOOK": shop.cluster.gateways[0] + WEBHOOK,
        "CA": shop.cluster.ca_file,
    }
    admin = [f"{name}={value}" for name, value in shop.cluster.admin.items()]
    quorate = shlex.join(["env", *admin, str(shutil.which("quorate"))])
    lines = [f"{name}={shlex.quote(value)}" for name, value in variables.items()]
    return "\n".join([*lines, f'quorate() {{ {quorate} "$@"; }}\n'])


def supervise(shop: Shop) -> None:
    while True:
        time.sleep(2)
        for name, service in shop.services.items():
            if service.has_ended():
                service.start()
                print(f"restarted {name} as {service.child.pid}; see {service.log}", flush=True)


def main() -> None:
    with suppress(KeyboardInterrupt), ExitStack() as cleanup:
        shop = Shop(cleanup)
        (shop.directory / "env").write_text(shell_setup(shop))

        print("the shop is running; Ctrl-C stops it and deletes its data")
        for name, service in shop.services.items():
            print(f"  {name:13} process {service.child.pid}")
        print(f"  page          {shop.url}")
        print(f"  dashboard     {shop.cluster.dashboard}")
        print(f"in another terminal:\n  cd {shop.directory} && . ./env", flush=True)
        supervise(shop)


main()
