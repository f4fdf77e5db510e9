"""The commands in the manual of the last release still work with today's programs."""

import re
import shlex
import subprocess
from functools import partial
from pathlib import Path
from string import Template

import examples
import pages
import procedures
from nodes import LAST_RELEASE, TOP, WEIR

FOLLOWED = [
    examples.getting_started,
    examples.features,
    examples.json_backup,
    procedures.tls_and_scram,
    procedures.add_and_drain,
    procedures.replace_a_machine,
    procedures.restore_a_backup,
    procedures.lost_majority,
]
# A command starts a line or follows a pipe, and ends before the next operator or comment.
COMMAND = re.compile(r"""(?m)(?:^|\| )((?:weir|loadgen) (?:'[^']*'|"[^"]*"|[^|&;<>#)\n])*)""")
ASSIGNMENT = re.compile(r"(?m)^([A-Z]+)='(--[^']*)'")
UNKNOWN = re.compile(r"unexpected argument|unrecognized subcommand")


def extract(site):
    """Returns the directory that has the manual of the last release."""
    git = ["git", "-c", "safe.directory=*", "-C", TOP]
    archive = subprocess.check_output([*git, "archive", LAST_RELEASE, "docs", "README.md"])
    (site.top / "manual").mkdir()
    subprocess.run(["tar", "-x", "-C", site.top / "manual"], input=archive, check=True)
    return site.top / "manual"


def is_known(command):
    """The parser reports an unknown word before it reaches `--help`, so nothing runs."""
    program, *words = shlex.split(command)
    line = [Path(WEIR).with_name(program), *words, "--help"]
    done = subprocess.run(line, check=False, capture_output=True, text=True, timeout=60)
    return not UNKNOWN.search(done.stderr)


def every_command_is_known(site):
    sections = [own for page in extract(site).rglob("*.md") for _, own in pages.sections(page)]
    scripts = [block.text for own in sections for block in own if block.language == "sh"]
    variables = dict(pair for script in scripts for pair in ASSIGNMENT.findall(script))
    scripts = [Template(script).safe_substitute(variables) for script in scripts]
    commands = {command for script in scripts for command in COMMAND.findall(script)}
    assert len(commands) > 100, f"only {len(commands)} commands were found"
    assert not is_known("weir topic trim orders") and not is_known("loadgen --no-such-flag")
    unknown = sorted(command for command in commands if not is_known(command))
    assert not unknown, unknown


def follow(scenario, site):
    """Each scenario has its own process, so it may replace the pages."""
    manual = extract(site)
    released = [manual / page.relative_to(TOP) for page in pages.PAGES]
    pages.PAGES[:] = [page for page in released if page.exists()]
    scenario(site)


SCENARIOS = {f"last_manual_{one.__name__}": partial(follow, one) for one in FOLLOWED}
SCENARIOS["last_manual_commands"] = every_command_is_known
