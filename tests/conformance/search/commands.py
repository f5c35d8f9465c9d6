"""The command of `quorate` for each verb of `Stage.operate` that changes something."""


def command_of(verb: str, *arguments: str) -> list[str]:
    match [verb, *arguments]:
        case ["create_topic", topic, *settings]:
            return ["topic", "create", topic, *(f"--set=topic.{each}" for each in settings)]
        case ["create_group", group, topic, *settings]:
            return ["group", "create", group, *settings, "--topic", topic]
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
        case ["redrive" | "pause" | "resume", group]:
            return ["group", verb, group]
    raise ValueError(f"no command for {verb} {arguments}")
