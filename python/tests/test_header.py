"""The declarations of `_abi.py` against `include/quorate.h`."""

from __future__ import annotations

import ctypes
import re
import struct
from pathlib import Path
from typing import Any

import pytest

import quorate.blocking
from quorate import _abi
from quorate._library import quick, waiting

_HEADER = (Path(__file__).parents[2] / "include" / "quorate.h").read_text()
_CODE = re.sub(r"/\*.*?\*/|//[^\n]*", "", _HEADER, flags=re.DOTALL)

_SCALARS = {
    "int32_t": ctypes.c_int32,
    "quorate_status_t": ctypes.c_int32,
    "uint8_t": ctypes.c_uint8,
    "uint32_t": ctypes.c_uint32,
    "uint64_t": ctypes.c_uint64,
    "int64_t": ctypes.c_int64,
    "size_t": ctypes.c_size_t,
    "ptrdiff_t": ctypes.c_ssize_t,
    "void": None,
}


def _accepts(declared: Any, c_type: str) -> bool:
    """Whether a ctypes declaration fits a type of the header."""
    c_type = re.sub(r"\b(const|struct)\b", "", c_type)
    c_type = "".join(c_type.split())
    if not c_type.endswith("*"):
        return declared is _SCALARS[c_type]
    target = c_type[:-1]
    if declared is ctypes.c_char_p:
        return target == "char"
    if declared is ctypes.c_void_p:
        return True
    # A typed pointer: to a number, a text or a handle.
    pointed = declared._type_
    return pointed is _SCALARS.get(target) or (target.endswith("*") and _accepts(pointed, target))


def _functions() -> dict[str, tuple[str, list[str]]]:
    found = {}
    for result, name, arguments in re.findall(
        r"^((?:const )?(?:struct )?\w+ \*?)(quorate_\w+)\(((?:[^()]|\([^()]*\))*)\);", _CODE, re.M
    ):
        parts = [] if arguments == "void" else arguments.split(",")
        found[name] = (result, [re.sub(r"\w+\s*$", "", part) for part in parts])
    return found


def test_functions_have_the_types_of_the_header() -> None:
    functions = _functions()
    assert len(functions) > 50
    for name, (result, arguments) in {**_abi.QUICK, **_abi.WAITING}.items():
        c_result, c_arguments = functions[name]
        assert _accepts(result, c_result), f"{name} returns {c_result}"
        assert len(arguments) == len(c_arguments), name
        for declared, c_type in zip(arguments, c_arguments):
            assert _accepts(declared, c_type), f"{name}: {declared} for {c_type}"


@pytest.mark.parametrize(
    ("name", "structure"),
    [
        ("header", _abi.Header),
        ("message", _abi.Message),
        ("delivery", _abi.Delivery),
        ("record", _abi.Record),
        ("notice", _abi.Notice),
    ],
)
def test_structures_have_the_fields_of_the_header(
    name: str, structure: type[ctypes.Structure]
) -> None:
    body = re.search(rf"typedef struct quorate_{name}_t {{(.*?)}}", _CODE, re.DOTALL)
    assert body is not None
    fields = re.findall(r"([\w ]+?[\s*]+)(\w+)(\[\d+\])?;", body[1])
    declared = [(field[0], field[1]) for field in structure._fields_]
    assert [field for field, _ in declared] == [field for _, field, _ in fields]
    for (field, c_type), (in_header, _, length) in zip(declared, fields):
        if length:
            assert ctypes.sizeof(c_type) == int(length[1:-1]), field
        else:
            assert _accepts(c_type, in_header.strip()), f"{field}: {c_type} for {in_header}"


def test_constants_have_the_values_of_the_header() -> None:
    constants = dict(re.findall(r"#define QUORATE_(\w+) \(?(-?\w+)\)?$", _CODE, re.M))
    checked = [name for name in vars(_abi) if name.isupper() and name in constants]
    assert len(checked) >= 15
    for name in checked:
        text = constants[name].replace("UINT64_MAX", str(2**64 - 1))
        assert getattr(_abi, name) == int(text, 0), name


@pytest.mark.parametrize(
    ("layout", "structure", "fields"),
    [
        (_abi.DELIVERY_FORMAT, _abi.Delivery, 9),
        (_abi.RECORD_FORMAT, _abi.Record, 16),
        (_abi.HEADER_FORMAT, _abi.Header, 3),
    ],
)
def test_formats_decode_the_structures(
    layout: str, structure: type[ctypes.Structure], fields: int
) -> None:
    raw = bytes(range(1, ctypes.sizeof(structure) + 1))
    assert struct.calcsize(layout) == len(raw)
    decoded = struct.unpack(layout, raw)
    value = structure.from_buffer_copy(raw)
    assert len(decoded) == fields
    for (name, c_type, *_), number in zip(structure._fields_, decoded):
        if c_type is ctypes.c_char_p:
            # Reading the field would follow the pointer.
            at = getattr(structure, name).offset
            assert number == int.from_bytes(raw[at : at + 8], "little"), name
        else:
            assert number == getattr(value, name), name


def test_records_of_a_batch_are_one_array(topic: str) -> None:
    """`decode` reads them as one, which the header does not promise."""
    with quorate.blocking.Client() as client:
        receipts = client.producer(topic).send_many(str(number) for number in range(1000))
        handle, batch = client._inner._handle, ctypes.c_void_p()
        status = waiting.quorate_read(handle, topic.encode(), None, -1, ctypes.byref(batch), None)
        assert status == _abi.OK
        assert quick.quorate_batch_len(batch) == len(receipts)
        first = quick.quorate_batch_at(batch, 0)
        size = ctypes.sizeof(_abi.Record)
        places = [quick.quorate_batch_at(batch, index) for index in range(len(receipts))]
        quick.quorate_batch_free(batch)
    assert places == [first + size * index for index in range(len(receipts))]
