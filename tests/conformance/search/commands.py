"""The command of `quorate` for each verb of `Stage.operate`."""

import json


def command_of(verb: str, *arguments: str) -> list[str]:
    match [verb, *arguments]:
        case ["create_topic", topic, *settings]:
            return ["topic", "create", topic, *(f"--set=topic.{each}" for each in settings)]
        case ["create_group", group, topic, *settings]:
            return ["group", "create", group, *settings, "--topic", topic]
        case ["allow", principal, actions, topic]:
            return ["acl", "allow", principal, actions, topic]
        case ["share", principal, group]:
            return ["acl", "allow", principal, "consume", "--group", group]
        case ["grow", topic, partitions]:
            return ["topic", "set", topic, "--partitions", partitions]
        case ["redrive_dead_letters", group]:
            return ["group", "redrive", group, "--dead-letters"]
        case ["retry" | "done", group, topic, partition, offset]:
            return ["group", verb, group, f"{topic}/{partition}@{offset}"]
        case ["reset", group, to]:
            return ["group", "reset", group, "--to", to, "--yes"]
        case ["lag", group]:
            return ["group", "describe", group]
        case ["redrive" | "pause" | "resume" | "parked", group]:
            return ["group", verb, group]
    raise ValueError(f"no command for {verb} {arguments}")


def result_of(verb: str, printed: str) -> list[str]:
    if verb == "lag":
        return [str(sum(partition["lag"] for partition in json.loads(printed)["partitions"]))]
    if verb == "parked":
        return [f"{each['partition']},{each['offset']}" for each in json.loads(printed)["records"]]
    return []
