"""Extracts code from the pages of the manual, so that tests run exactly what readers copy."""

import pathlib
import re
import textwrap

ROOT = pathlib.Path(__file__).resolve().parent.parent


def blocks(page: str, language: str) -> list[str]:
    """The code blocks of one language in a page of docs/, in order and without indentation."""
    text = (ROOT / "docs" / page).read_text()
    return [textwrap.dedent(it) for it in re.findall(rf"^ *```{language}\n(.*?)^ *```$", text, re.MULTILINE | re.DOTALL)]


def block(page: str, language: str, marker: str = "") -> str:
    """The only block of this language that contains `marker`."""
    found = [it for it in blocks(page, language) if marker in it]
    if len(found) != 1:
        raise ValueError(f"docs/{page} has {len(found)} {language} blocks with {marker!r}, instead of one")
    return found[0]


def replaced(text: str, pattern: str, replacement: str) -> str:
    """Like `re.sub`, but fails if the pattern does not occur."""
    changed, count = re.subn(pattern, replacement, text)
    if count == 0:
        raise ValueError(f"{pattern!r} does not occur in:\n{text}")
    return changed
