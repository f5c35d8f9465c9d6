"""The declarations of `_abi.py` against `include/quorate.h`."""

from __future__ import annotations

import ctypes
import re
import runpy
import struct
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

import quorate.blocking
from quorate import _abi
from quorate._library import quick, waiting

_GENERATOR = runpy.run_path(str(Path(__file__).parents[1] / "generate_abi.py"))
_HEADER: Path = _GENERATOR["HEADER"]


def test_python_abi_is_fresh() -> None:
    fresh = _GENERATOR["MODULE"].read_text() == _GENERATOR["generate"]()
    assert fresh, "python/src/quorate/_abi.py is stale: run cargo xtask generate python-abi"


def test_every_function_of_the_header_is_declared() -> None:
    code = re.sub(r"/\*.*?\*/", "", _HEADER.read_text(), flags=re.DOTALL)
    assert set(re.findall(r"(quorate_\w+)\(", code)) == _abi.FUNCTIONS.keys()


def _claims() -> Iterator[str]:
    """What the declarations assume, as constant expressions of C."""
    for name, value in vars(_abi).items():
        if isinstance(value, int):
            yield f"QUORATE_{name} == {value}{'U' * (value > 0)}"
        elif isinstance(value, type) and issubclass(value, ctypes.Structure):
            c_name = f"quorate{re.sub('(?=[A-Z])', '_', name).lower()}_t"
            yield f"sizeof({c_name}) == {ctypes.sizeof(value)}"
            for field, *_ in value._fields_:
                yield f"offsetof({c_name}, {field}) == {getattr(value, field).offset}"
                yield f"sizeof((({c_name} *)0)->{field}) == {getattr(value, field).size}"


def _calls() -> Iterator[str]:
    """Calls with the declared argument types. The compiler refuses a lossy conversion."""

    def c_type(declared: Any) -> str:
        if declared in (ctypes.c_char_p, ctypes.c_void_p) or hasattr(declared, "contents"):
            return "void *"
        return f"{'u' * (declared(-1).value > 0)}int{8 * ctypes.sizeof(declared)}_t"

    for name, (result, arguments) in _abi.FUNCTIONS.items():
        parameters = ", ".join(f"{c_type(one)} a{at}" for at, one in enumerate(arguments))
        call = f"{name}({', '.join(f'a{at}' for at in range(len(arguments)))})"
        returned = "void" if result is None else f"const {c_type(result)}"
        body = call if result is None else f"return {call}"
        yield f"{returned} call_{name}({parameters or 'void'}) {{ {body}; }}"


def test_c_compiler_agrees_with_the_declarations() -> None:
    claims = [f'_Static_assert({claim}, "{claim}");' for claim in _claims()]
    assert len(claims) > 150
    source = "\n".join([f'#include "{_HEADER}"', *claims, *_calls()])
    command = ["cc", "-fsyntax-only", "-Wconversion", "-Werror", "-xc", "-"]
    compiled = subprocess.run(command, input=source, capture_output=True, text=True)
    assert compiled.returncode == 0, compiled.stderr


@pytest.mark.parametrize(
    ("layout", "structure", "fields"),
    [
        (_abi.DELIVERY_FORMAT, _abi.Delivery, 9),
        (_abi.RECORD_FORMAT, _abi.Record, 16),
        (_abi.ORIGIN_FORMAT, _abi.Origin, 2),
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
