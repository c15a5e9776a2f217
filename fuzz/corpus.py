#!/usr/bin/env python3
"""Converts between corpus/TARGET.hex, with one input on each line, and a directory of inputs."""

import argparse
import hashlib
from pathlib import Path


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("action", choices=["pack", "unpack"])
    parser.add_argument("target", help="the name of a fuzz target")
    parser.add_argument("directory", type=Path, help="the directory that libFuzzer uses")
    arguments = parser.parse_args()
    packed = Path(__file__).resolve().parent / "corpus" / f"{arguments.target}.hex"
    try:
        if arguments.action == "pack":
            lines = sorted({path.read_bytes().hex() for path in arguments.directory.iterdir()})
            packed.write_text("".join(f"{line}\n" for line in lines))
        else:
            inputs = [bytes.fromhex(line) for line in packed.read_text().splitlines()]
            arguments.directory.mkdir(parents=True, exist_ok=True)
            for data in inputs:
                # libFuzzer names its inputs in the same way.
                (arguments.directory / hashlib.sha1(data).hexdigest()).write_bytes(data)
    except (OSError, ValueError) as error:
        parser.error(f"cannot {arguments.action} {packed.name}: {error}")


if __name__ == "__main__":
    main()
