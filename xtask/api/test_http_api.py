"""Changes of a small OpenAPI document: which ones break the released listing."""

from __future__ import annotations

import json
import unittest

import http_api
from comparison import breaks

DOCUMENT = """{
  "info": {"version": "1.0"},
  "security": [{"token": []}, {"certificate": []}],
  "paths": {"/jobs": {"post": {
    "operationId": "take",
    "parameters": [
      {"in": "query", "name": "group", "required": true, "schema": {"type": "string"}},
      {"in": "query", "name": "max", "description": "At most so many. Default: 1,000.",
       "schema": {"type": "integer", "minimum": 1, "maximum": 5000}}
    ],
    "requestBody": {"content": {"json": {"schema": {"$ref": "#/components/schemas/Take"}}}},
    "responses": {
      "207": {"description": "Some."},
      "200": {"content": {"json": {"schema": {"$ref": "#/components/schemas/Job"}}}}
    }
  }}},
  "components": {"schemas": {
    "Take": {"type": "object", "required": ["topic"], "properties": {
      "topic": {"type": "string"},
      "ack": {"type": "string", "enum": ["quorum", "none"]},
      "raw": {"type": "boolean", "default": false}
    }},
    "Job": {"type": "object", "required": ["offset"], "properties": {
      "offset": {"type": "integer", "format": "int64"},
      "state": {"type": "string", "enum": ["due", "parked"]},
      "keys": {"type": "array", "items": {"type": ["string", "null"]}}
    }},
    "SocketRequest": {"oneOf": [
      {"type": "object", "properties": {"type": {"enum": ["join"]}, "id": {}}},
      {"type": "object", "properties": {"type": {"enum": ["leave"]}, "id": {}}}
    ]}
  }}
}"""
PARAMETER = '"parameters": [{"in": "header", "name": "z", "schema": {}, "required": %s},'

# A text of the document, its replacement, and the released line that is reported.
BREAKING = [
    ("/jobs", "/work", "POST:/jobs operation take"),
    ('"post"', '"put"', "POST:/jobs operation take"),
    ('"take"', '"lease"', "POST:/jobs operation take"),
    ('{"token": []}, ', "", "POST:/jobs admits token"),
    ('"207"', '"206"', "POST:/jobs answers 207"),
    ('"max"', '"most"', "POST:/jobs:query.max accepts integer"),
    ('"max",', '"max", "required": true,', "POST:/jobs accepts {query.group}"),
    ('"parameters": [', PARAMETER % "true", "POST:/jobs accepts {query.group}"),
    ('"requestBody": {', '"requestBody": {"required": true,', "POST:/jobs accepts {query.group}"),
    ("5000", "4000", "POST:/jobs:query.max accepts integer from 1 to 5000"),
    ("1,000", "100", "POST:/jobs:query.max defaults to 1000"),
    ('"default": false', '"default": true', "Take.raw defaults to false"),
    ('Job"', 'Task"', "Job schema"),
    ('["topic"]', '["topic", "ack"]', "Take accepts {topic}"),
    ('"quorum", ', "", 'Take.ack accepts "quorum"'),
    ('"topic": {', '"topic": {"pattern": "a+", ', "Take.topic accepts string"),
    ('"topic": {', '"topic": {"maxLength": 9, ', "Take.topic accepts string"),
    ('"Take": {', '"Take": {"additionalProperties": false, ', "Take.* accepts anything"),
    ('["offset"]', "[]", "Job always has {offset}"),
    ('"state"', '"status"', "Job.state is string"),
    ('"due", ', "", 'Job.state may be "due"'),
    ("int64", "int32", "Job.offset is integer(int64)"),
    ('"integer", "format"', '["integer", "null"], "format"', "Job.offset is integer(int64)"),
    ('["string", "null"]', '"integer"', "Job.keys[] is null | string"),
    ('["leave"]}, "id": {}', '["leave"]}', "SocketRequest<leave>.id accepts anything"),
]

COMPATIBLE = [
    ('"1.0"', '"2.0"'),
    ("At most so many. Default: 1,000.", "The limit, which is 1000 by default."),
    ('"paths": {', '"paths": {"/z": {"get": {"operationId": "z", "responses": {}}},'),
    ('"207"', '"304": {}, "207"'),
    ('"parameters": [', PARAMETER % "false"),
    ('"required": true,', ""),
    ("5000", "9000"),
    ('"minimum": 1,', ""),
    ('["topic"]', "[]"),
    ('"topic": {', '"z": {"type": "string"}, "topic": {'),
    ('"topic": {"type": "string"', '"topic": {"type": ["string", "null"]'),
    ('"quorum", ', '"quorum", "leader", '),
    (', "enum": ["quorum", "none"]', ""),
    ('["offset"], "properties": {', '["offset", "z"], "properties": {"z": {"type": "string"},'),
    ('"oneOf": [', '"oneOf": [{"type": "object", "properties": {"type": {"enum": ["z"]}}},'),
]


def changed(old: str, new: str) -> list[str]:
    assert old in DOCUMENT
    present = json.loads(DOCUMENT.replace(old, new))
    return breaks(http_api.lines(json.loads(DOCUMENT)), http_api.lines(present))


class Comparison(unittest.TestCase):
    def test_breaking_change_is_reported(self) -> None:
        for old, new, line in BREAKING:
            with self.subTest(old=old, new=new):
                messages = changed(old, new)
                assert any(message.startswith(f"- {line}") for message in messages), messages

    def test_compatible_change_passes(self) -> None:
        for old, new in COMPATIBLE:
            with self.subTest(old=old, new=new):
                messages = changed(old, new)
                assert not messages, messages

    def test_unknown_keyword_is_an_error(self) -> None:
        with self.assertRaisesRegex(ValueError, "multipleOf"):  # noqa: PT027
            changed('"minimum": 1', '"multipleOf": 2')
