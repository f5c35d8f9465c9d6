"""Lists the routes and schemas of the gateway's OpenAPI document.

A request `accepts` each of its alternatives in a line of its own, so it may gain more. A response
`is` all its types in one line, so it may not. Fields in braces are the required ones.
"""

from __future__ import annotations

import enum
import json
import re
from collections.abc import Iterable, Iterator
from typing import Any

Json = Any


class Role(enum.Enum):
    REQUEST = enum.auto()
    RESPONSE = enum.auto()


# OpenAPI cannot say what a WebSocket carries, so no route refers to these.
SOCKET_SCHEMAS = {"SocketRequest": Role.REQUEST, "SocketMessage": Role.RESPONSE}
# The keywords of the lower and the upper limit, by type.
LIMITS = {
    "integer": ("minimum", "maximum"),
    "number": ("minimum", "maximum"),
    "array": ("minItems", "maxItems"),
    "string": ("minLength", "maxLength"),
}
# Another keyword is an error, because it could restrict a request unnoticed.
KEYWORDS = {
    *("$ref", "oneOf", "anyOf", "not", "type", "format", "pattern", "enum", "default"),
    *("properties", "required", "additionalProperties", "items"),
    *("description", "title", "example", "examples", "deprecated"),
    *(keyword for pair in LIMITS.values() for keyword in pair),
}
# The gateway's types state their defaults in their comments.
VALUE = r"(\d+(?:[,.]\d+)*|true|false|`[^`]+`)"
DESCRIBED_DEFAULT = re.compile(
    rf"\bdefault(?::|s to| is)? {VALUE}|(`[^`]+`|\d+(?:[,.]\d+)*|\w+(?= \()) \(?(?:the|by) default",
    re.IGNORECASE,
)


def lines(document: Json) -> list[str]:
    return list(Document(document).lines())


class Document:
    def __init__(self, document: Json) -> None:
        self._document = document
        self._schemas = document["components"]["schemas"]
        self._listed: set[tuple[str, Role]] = set()

    def lines(self) -> Iterator[str]:
        for name, scheme in self._document["components"].get("securitySchemes", {}).items():
            yield f"{name} credential {scheme['type']} {scheme.get('scheme', '')}".strip()

        for path, operations in self._document["paths"].items():
            for method, operation in operations.items():
                route = f"{method.upper()}:{path}"
                yield f"{route} operation {operation['operationId']}"
                yield from self._request(route, operation)
                yield from self._responses(route, operation["responses"])

        for name in self._schemas:
            yield f"{name} schema"
            if name in SOCKET_SCHEMAS:
                yield from self._named(name, SOCKET_SCHEMAS[name])

    def _request(self, route: str, operation: Json) -> Iterator[str]:
        for schemes in operation.get("security", self._document.get("security")) or [{}]:
            yield f"{route} admits {' and '.join(sorted(schemes)) or 'everyone'}"

        required = []
        for parameter in operation.get("parameters", []):
            name = f"{parameter['in']}.{parameter['name']}"
            if parameter.get("required"):
                required.append(name)
            yield from _default(f"{route}:{name}", parameter)
            yield from self._value(f"{route}:{name}", parameter["schema"], Role.REQUEST)

        body = operation.get("requestBody", {})
        if body.get("required"):
            required.append("body")
        yield from self._content(f"{route}:body", body, Role.REQUEST)
        yield f"{route} accepts {_braced(required)}"

    def _responses(self, route: str, responses: Json) -> Iterator[str]:
        for status, response in responses.items():
            yield f"{route} answers {status}"
            yield from self._content(f"{route}:{status}", response, Role.RESPONSE)
            for name, header in response.get("headers", {}).items():
                subject = f"{route}:{status}:header.{name}"
                yield from self._value(subject, header["schema"], Role.RESPONSE)

    def _content(self, subject: str, message: Json, role: Role) -> Iterator[str]:
        for media_type, content in message.get("content", {}).items():
            yield from self._value(f"{subject}:{media_type}", content.get("schema", {}), role)

    def _named(self, name: str, role: Role) -> Iterator[str]:
        if (name, role) not in self._listed:
            self._listed.add((name, role))
            yield from self._value(name, self._schemas[name], role)

    def _value(self, subject: str, schema: Json, role: Role) -> Iterator[str]:
        alternatives = list(_alternatives(schema))
        if role is Role.REQUEST:
            yield from _default(subject, schema)
            yield from (f"{subject} accepts {what}" for one in alternatives for what in _valid(one))
        else:
            yield f"{subject} is {' | '.join(sorted(set(map(_type, alternatives))))}"

        for one in alternatives:
            if role is Role.RESPONSE:
                yield from (f"{subject} may be {json.dumps(each)}" for each in one.get("enum", []))
            if "$ref" in one:
                yield from self._named(_type(one), role)
            elif one.get("type") == "array":
                yield from self._value(f"{subject}[]", one.get("items", {}), role)
            elif one.get("type") == "object":
                tag = _tag(one) if len(alternatives) > 1 else ""
                yield from self._object(subject + tag, one, role)

    def _object(self, subject: str, schema: Json, role: Role) -> Iterator[str]:
        verb = "accepts" if role is Role.REQUEST else "always has"
        yield f"{subject} {verb} {_braced(schema.get('required', []))}"
        for name, field in schema.get("properties", {}).items():
            yield from self._value(f"{subject}.{name}", field, role)

        others = schema.get("additionalProperties", True)
        if isinstance(others, dict):
            yield from self._value(f"{subject}.*", others, role)
        elif others and role is Role.REQUEST:
            yield f"{subject}.* accepts anything"


def _alternatives(schema: Json) -> Iterator[Json]:
    """The schemas with at most one type each that together are this one."""
    if unknown := schema.keys() - KEYWORDS:
        raise ValueError(f"the document has unknown keywords of schemas: {sorted(unknown)}")

    if variants := schema.get("oneOf") or schema.get("anyOf"):
        for variant in variants:
            yield from _alternatives(variant)
    elif isinstance(schema.get("type"), list):
        for name in schema["type"]:
            yield {"type": name} if name == "null" else {**schema, "type": name}
    else:
        yield schema


def _type(schema: Json) -> str:
    if "$ref" in schema:
        return str(schema["$ref"].rpartition("/")[2])
    format_ = f"({schema['format']})" if "format" in schema else ""
    return f"{schema.get('type', 'anything')}{format_}"


def _valid(schema: Json) -> list[str]:
    """The values of an enumeration, or else the type with its restrictions."""
    if "enum" in schema:
        return [json.dumps(value) for value in schema["enum"]]

    text = _type(schema)
    if "pattern" in schema:
        text += f" matching {schema['pattern']}"
    if "not" in schema:
        text += f" except {json.dumps(schema['not'], sort_keys=True)}"
    if limits := LIMITS.get(schema.get("type")):
        least, most = limits
        # A string without limits keeps the plain name, which stands for all strings.
        if schema["type"] != "string" or least in schema or most in schema:
            text += f" from {schema.get(least, '-inf')} to {schema.get(most, 'inf')}"
    return [text]


def _tag(variant: Json) -> str:
    """Names a variant by its field `type`, which, unlike its position, survives additions."""
    values = variant.get("properties", {}).get("type", {}).get("enum", [])
    return f"<{values[0]}>" if len(values) == 1 else ""


def _default(subject: str, described: Json) -> Iterator[str]:
    if "default" in described:
        yield f"{subject} defaults to " + json.dumps(described["default"]).strip('"')
    for before, after in DESCRIBED_DEFAULT.findall(described.get("description", "")):
        yield f"{subject} defaults to {re.sub('[`,]', '', before or after)}"


def _braced(names: Iterable[str]) -> str:
    return "{" + ", ".join(sorted(names)) + "}"
