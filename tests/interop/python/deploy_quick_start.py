"""The checks of the suite `quick-start`. Arguments: a work directory, and a Debian root directory."""

import re
import sys
from pathlib import Path

from deploy_container import REPOSITORY, Container, Image, run


def quick_start():
    """Returns the README's commands, and the lines that they must print."""
    text = (REPOSITORY / "README.md").read_text().split("\n## Quick start")[1].split("\n## ")[0]
    commands, output = ["set -e"], []
    for block in re.findall(r"(?<!-->\n)```console\n(.*?)```", text, re.DOTALL):
        for line in block.splitlines():
            if line.startswith(("$ ", "  ")):
                commands.append(line[2:])
            elif "..." not in line:
                output.append(line)
    assert len(commands) > 10 and output, "the README has no quick start"
    return "\n".join(commands), output


def check(image, name):
    print("--", name, flush=True)
    commands, expected = quick_start()
    home = image.work / f"home-{name}"
    run("install", "-d", "-o", "10001", home)
    image.config |= {"Entrypoint": ["bash", "-c"], "WorkingDir": "/home"}
    container = Container(image, name, [commands], {}, {"/home": home}, user=(10001, 10001))
    code = container.process.wait(300)
    lines = next(image.work.glob(f"{name}.*.log")).read_text().splitlines()
    assert code == 0 and [it for it in lines if it in expected] == expected, "\n".join(lines)


def main():
    image = Image(Path(sys.argv[1]))
    image.publish({})
    image.build_kvctl(sys.argv[2], image.work / "archive/bin/kvctl")
    check(image, "image")
    for name, command in {
        "archive": "tar -xf /tmp/kvctl-*.tar.gz -C /usr/local --strip-components=1",
        "debian": "dpkg -i /tmp/kvctl_*.deb",
        "cargo": "install /tmp/bin/kvctl /usr/local/bin/",
    }.items():
        dockerfile = image.work / f"{name}.Dockerfile"
        dockerfile.write_text(f"FROM debian:bookworm-slim\nCOPY . /tmp/\nRUN {command}\n")
        image.build(name, "-f", dockerfile, image.work / "dist")
        check(image, name)


if __name__ == "__main__":
    main()
