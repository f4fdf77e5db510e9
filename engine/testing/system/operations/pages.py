"""Reads the code blocks of the manual, and compares a command's output with its page."""

import re
import textwrap
from dataclasses import dataclass

from nodes import TOP

DOCS = TOP / "docs"
PAGES = [DOCS / "getting-started.md", DOCS / "clients.md"]
PAGES += [*DOCS.glob("features/*.md"), *DOCS.glob("operations/*.md")]


@dataclass
class Block:
    language: str
    text: str
    # What an sh block prints: the next block of its section, if that is a text block.
    output: str | None = None

    def check(self, printed):
        is_shown = self.output is None or matches(self.output, printed)
        assert is_shown, f"{self.text}printed:\n{printed}but the page shows:\n{self.output}"


def matches(shown, printed):
    """Ignores alignment and empty lines. In `shown`, `...` stands for any text within a line."""

    def unaligned(text):
        return "\n".join(" ".join(line.split()) for line in text.splitlines() if line.strip())

    pattern = ".*".join(map(re.escape, unaligned(shown).split("...")))
    return re.fullmatch(pattern, unaligned(printed)) is not None


def sections(page):
    """Each heading of a page that has commands before the next heading, with its code blocks."""
    found = [("", [])]
    pattern = re.compile(r"^#+ ([^\n]+)|^ *```(\w*)\n(.*?)^ *```", re.DOTALL | re.MULTILINE)
    for heading, language, body in pattern.findall(page.read_text()):
        text, earlier = textwrap.dedent(body).replace("\\\n", ""), found[-1][1]
        if heading:
            found.append((heading, []))
            continue
        if language == "text" and earlier and earlier[-1].language == "sh":
            earlier[-1].output = text
        earlier.append(Block(language, text))
    return [(title, own) for title, own in found if any(one.language == "sh" for one in own)]


def blocks(title, languages=("sh",)):
    """The code blocks of the manual's only section that has this heading and commands."""
    found = [own for page in PAGES for heading, own in sections(page) if heading == title]
    assert len(found) == 1, f"{len(found)} sections with commands have the heading: {title}"
    return [block for block in found[0] if block.language in languages]
