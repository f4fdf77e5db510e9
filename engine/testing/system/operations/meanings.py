"""Compares the values of two JSON documents that two programs wrote for the same input.

Every field of the earlier document must be equal in the later one, unless a rule covers its path.
"""

import math
import re
from collections import namedtuple

# `accepts(old, new)` judges the values whose paths match the regular expression `paths`. A rule
# with `releases` applies only if the earlier document is from one of those commits.
Rule = namedtuple("Rule", "paths accepts reason releases", defaults=[None])
# The first of these fields that tells the rows of a list apart pairs them. Otherwise their order does.
ROW_KEYS = ["item", "resource", "stage", "check", "name", "transactional_id", "topic", "group"]
ABSENT = "(absent)"


def is_number(value):
    return type(value) in (int, float)


def equal(old, new):
    if is_number(old) and is_number(new):
        return math.isclose(old, new, rel_tol=1e-9)
    return type(old) is type(new) and old == new


def anything(_old, _new):
    return True


def within(factor, floor=0.0):
    """Accepts numbers that differ by at most `factor`. Those below `floor` count as `floor`."""

    def accepts(old, new):
        if not (is_number(old) and is_number(new)):
            return equal(old, new)
        low, high = sorted(max(number, floor) for number in (old, new))
        return high <= low * factor

    return accepts


def by_key(old, new):
    """Turns two lists into objects, so that an added or moved row is no difference."""
    for key in ROW_KEYS:
        if all(isinstance(row, dict) and isinstance(row.get(key), str) for row in old + new):
            keyed = [{row[key]: row for row in rows} for rows in (old, new)]
            if [len(rows) for rows in keyed] == [len(old), len(new)]:
                return keyed
    return dict(enumerate(old)), dict(enumerate(new))


def pairs(old, new, path):
    """Yields (path, old value, new value) for each value of `old`. A null may become anything."""
    if isinstance(old, list) and isinstance(new, list):
        old, new = by_key(old, new)
        for key, row in old.items():
            yield from pairs(row, new.get(key, ABSENT), f"{path}[{key}]")
        # An added row without a name shows that the list selects something else.
        for key in sorted(key for key in new.keys() - old.keys() if isinstance(key, int)):
            yield f"{path}[{key}]", ABSENT, new[key]
    elif isinstance(old, dict) and isinstance(new, dict):
        for name, value in old.items():
            yield from pairs(value, new.get(name, ABSENT), f"{path}.{name}" if path else name)
    elif old is not None:
        yield path, old, new


def compare(old, new, rules, release):
    """Returns a line for each changed value, and the number of values that were judged."""
    rules = [rule for rule in rules if rule.releases is None or release in rule.releases]
    changes, judged = [], 0
    for path, before, after in pairs(old, new, ""):
        accepts = next((rule.accepts for rule in rules if re.search(rule.paths, path)), equal)
        judged += accepts is not anything
        if not accepts(before, after):
            changes.append(f"{path}: {before!r:.150} became {after!r:.150}")
    return changes, judged


def assert_same(old, new, rules, release, least):
    changes, judged = compare(old, new, rules, release)
    assert not changes, f"{len(changes)} values changed:\n" + "\n".join(changes[:80])
    assert judged >= least, f"only {judged} values were compared"
    print(f"        {judged} values were compared")


def with_relations(document, relations):
    """Adds the value of each relation between the fields, or null if the document lacks them."""

    def value(relation):
        try:
            return relation(document)
        except (LookupError, TypeError, ZeroDivisionError):
            return None

    return document | {"relations": {name: value(one) for name, one in relations.items()}}
