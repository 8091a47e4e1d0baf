"""Random Avro schemas that Java's parser accepts, in the spellings that it allows, and mutations of them."""

import copy
import itertools
import json
import random


class Number(str):
    """A JSON number that keeps its spelling."""


def _numbers(text):
    return [Number(word) for word in text.split()]


NAMESPACES = ["shop", "shop.orders.v1", "_x.Y9", "record.int"]
TYPE_NAMES = ["Order", "Item", "_private", "lower_case", "Date", "String"]
FIELD_NAMES = ["id", "Id", "user_id", "userId", "_1", "type", "name", "null"]
COMMENTS = ["/* License */", '// "a": {\n', "/** é\n * // */"]
TEXTS = ["", "plain", "Zoë 日本 🙂", 'a "b" \\ c', "http://x/*y*/", "tab\tline\n\b\f", "\x00\x1f\x7f\u2028"]
FLOATS = _numbers("0 1 -1.5 0.10 1e3 1E-7 0.001 12500000.0 3.4e38 -0.0")
DEFAULTS = {
    "null": [None],
    "boolean": [True, False],
    "int": [0, -1, 2**31 - 1, -(2**31)],
    "long": [0, 2**53 + 1, 2**63 - 1, -(2**63)],
    "float": FLOATS,
    "double": FLOATS + _numbers("0.30000000000000004 1.7976931348623157e308 1.234567890123456789"),
    "bytes": ["", "abc", "\x00\xff"],
    "string": TEXTS,
}
# Java keeps an unknown or invalid logical type as a property.
LOGICAL_TYPES = [
    {"type": "int", "logicalType": "date"},
    {"type": "int", "logicalType": "time-millis"},
    {"type": "long", "logicalType": "time-micros"},
    {"type": "long", "logicalType": "timestamp-millis"},
    {"type": "long", "logicalType": "local-timestamp-micros"},
    {"type": "long", "logicalType": "timestamp-nanos"},
    {"type": "string", "logicalType": "uuid"},
    {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2},
    {"type": "bytes", "logicalType": "decimal", "precision": 60},
    {"type": "bytes", "logicalType": "decimal", "precision": 2, "scale": 5},
    {"type": "bytes", "logicalType": "decimal", "precision": "9"},
    {"type": "bytes", "logicalType": "big-decimal"},
    {"type": "string", "logicalType": "date"},
    {"type": "string", "logicalType": "varchar", "maxLength": 20},
    {"type": "string", "avro.java.string": "String"},
]
FIXED_TYPES = [
    {"size": 0},
    {"size": 3},
    {"size": 16, "logicalType": "uuid"},
    {"size": 12, "logicalType": "duration"},
    {"size": 4, "logicalType": "decimal", "precision": 9, "scale": 0},
    {"size": 1, "logicalType": "decimal", "precision": 30},
]
PROPERTY_NAMES = ["connect.name", "confluent:tags", "x-owner", "Zé"]
PROPERTY_VALUES = [*TEXTS, *FLOATS, None, True, 2**63 - 1, ["PII", 1], {"z": {"type": "x"}, "a": []}]

MUTATED_KEYS = (
    "type name namespace doc aliases fields symbols items values size default order logicalType".split()
)
MUTATED_VALUES = [
    None,
    True,
    2,
    -1,
    1.5,
    "",
    "int",
    "Other",
    "a.b",
    "a-b",
    "1a",
    [],
    ["A", "A"],
    ["int"],
    [1],
    {},
]


class Schema:
    """The schema of one seed.

    It has a `text`, and the texts of its `references` by their full names. A reference may use earlier ones.
    If the schema is a record, `field_names` lists its fields, of which the last is a string.
    """

    def __init__(self, seed):
        self._random = random.Random(seed)
        self._serials = itertools.count()
        self._has_comments = self._chance(0.15)
        # A valid default of each type whose definition has ended, by its full name.
        self._defined = {}
        # The full names of the records whose definitions have begun, but not ended.
        self._open = []

        self.references = {}
        for _ in range(self._pick([0, 0, 0, 1, 2])):
            name, reference, _ = self._named(self._pick(["record", "record", "enum", "fixed"]), "", depth=2)
            self.references[name] = self._spell(reference)

        if self._chance(0.85):
            _, self._tree, _ = self._named("record", "", depth=0)
            self._tree["fields"].append({"name": "last", "type": "string"})
            self.field_names = [field["name"] for field in self._tree["fields"]]
        else:
            _, self._tree, _ = self._type("", depth=0)
            self.field_names = None
        self.text = self._spell(self._tree)

    def mutation(self):
        """Returns the text with one attribute removed, added or replaced. It may or may not be valid."""
        tree = {"type": "array", "items": copy.deepcopy(self._tree)}
        target = self._pick(_definitions(tree))

        if self._chance(0.15):
            del target[self._pick(target)]
        else:
            key = self._pick(target if self._chance(0.5) else MUTATED_KEYS)
            target[key] = self._pick(MUTATED_VALUES)
        return self._spell(tree)

    def _chance(self, probability):
        return self._random.random() < probability

    def _pick(self, choices):
        return self._random.choice(list(choices))

    def _some(self, choices, probability):
        chosen = [choice for choice in choices if self._chance(probability)]
        return self._random.sample(chosen, len(chosen))

    def _type(self, namespace, depth):
        """Returns a type's label, which is unique in a union, then its JSON, and a valid default."""
        # Java misreads its own print of a recursive `a.T` if there is also a `T`. That has a separate test.
        unambiguous = [name for name in self._open if name.rpartition(".")[2] not in self._defined]
        recursive = _visible(unambiguous, namespace)
        if recursive and self._chance(0.05):
            return "union", ["null", self._use(self._pick(recursive), namespace)], None

        if self._chance(0.8):
            return self._branch(namespace, depth)

        # A dropped branch must define no type. So only the first one may be an array or a map.
        label, first, default = self._branch(namespace, depth + 1)
        branches = {label: first}
        for _ in range(self._pick([0, 1, 1, 3])):
            label, branch, _ = self._branch(namespace, depth + 1, collections=())
            branches.setdefault(label, branch)
        return "union", list(branches.values()), default

    def _branch(self, namespace, depth, collections=("array", "map")):
        """Returns the same as `_type`, for a type that is not a union."""
        known = _visible(self._defined, namespace)
        kinds = ["primitive"] * 4 + ["logical", "logical", "enum", "fixed"]
        if known:
            kinds += ["known"] * 3
        if depth < 4:
            kinds += ["record", "record", *collections]

        match kind := self._pick(kinds):
            case "primitive":
                name = self._pick(DEFAULTS)
                schema = name if self._chance(0.7) else {"type": name} | self._annotations()
                return name, schema, self._pick(DEFAULTS[name])
            case "logical":
                schema = self._pick(LOGICAL_TYPES) | self._annotations()
                return schema["type"], schema, self._pick(DEFAULTS[schema["type"]])
            case "known":
                name = self._pick(known)
                return name, self._use(name, namespace), self._defined[name]
            case "array":
                _, items, default = self._type(namespace, depth + 1)
                return kind, {"type": kind, "items": items} | self._annotations(), self._pick([[], [default]])
            case "map":
                _, values, default = self._type(namespace, depth + 1)
                entries = dict.fromkeys(self._some("ab", 0.4), default)
                return kind, {"type": kind, "values": values} | self._annotations(), entries
            case _:
                return self._named(kind, namespace, depth)

    def _use(self, full_name, namespace):
        own_namespace, _, name = full_name.rpartition(".")
        return name if own_namespace == namespace and self._chance(0.6) else full_name

    def _named(self, kind, enclosing, depth):
        namespace = enclosing if self._chance(0.5) else self._pick(["", *NAMESPACES])
        prefix = f"{namespace}." if namespace else ""
        name = self._pick(TYPE_NAMES)
        if prefix + name in [*self._defined, *self._open]:
            name += str(next(self._serials))
        full_name = prefix + name

        spellings = [{"name": name, "namespace": namespace}]
        if namespace == enclosing:
            spellings.append({"name": name})
        if namespace:
            spellings += [{"name": full_name}, {"name": full_name, "namespace": "ignored"}]

        schema = {"type": kind} | self._pick(spellings) | self._annotations()
        if self._chance(0.2):
            schema["aliases"] = self._some(["Old", f"{prefix}Older", "other.Old"], 0.5)

        if kind == "fixed":
            schema |= self._pick(FIXED_TYPES)
            default = "\xff" * schema["size"]
        elif kind == "enum":
            schema["symbols"] = ["ON", *self._some(["on", "_2", "null", "A"], 0.5)]
            default = self._pick(schema["symbols"])
            schema |= self._pick([{}, {"default": default}])
        else:
            self._open.append(full_name)
            schema["fields"], default = self._fields(namespace, depth)
            self._open.pop()

        self._defined[full_name] = default
        return full_name, schema, default

    def _fields(self, namespace, depth):
        """Returns the fields of a record, and a valid default of the record."""
        fields = []
        values = {}
        for name in self._some(FIELD_NAMES, 0.6 if depth == 0 else 0.25):
            _, schema, values[name] = self._type(namespace, depth + 1)
            field = {"name": name, "type": schema} | self._annotations()

            if self._chance(0.4):
                field["default"] = values[name]
            if self._chance(0.15):
                field["order"] = self._pick(["ascending", "descending", "ignore", "ASCENDING", "IGNORE"])
            if self._chance(0.15):
                field["aliases"] = self._some([f"was_{name}", f"old-{name}", f"was_{name}"], 0.5)
            fields.append(field)
        return fields, values

    def _annotations(self):
        properties = {name: self._pick(PROPERTY_VALUES) for name in self._some(PROPERTY_NAMES, 0.06)}
        if self._chance(0.2):
            properties["doc"] = self._pick(TEXTS)
        return properties

    def _spell(self, value):
        """Returns JSON with a random order of keys, and with random escapes, blanks and comments."""
        if isinstance(value, dict):
            members = [f"{self._spell(key)}:{self._spell(value[key])}" for key in self._some(value, 1)]
            text = "{" + ",".join(members) + "}"
        elif isinstance(value, list):
            text = "[" + ",".join(map(self._spell, value)) + "]"
        elif isinstance(value, Number):
            text = value
        else:
            text = json.dumps(value, ensure_ascii=self._chance(0.5))

        if self._has_comments and self._chance(0.05):
            return self._pick(COMMENTS) + text
        return self._pick(["", "", "", " "]) + text


def _visible(full_names, namespace):
    """Returns the names that can be used in a namespace. There, a type without a namespace may be hidden."""
    return [name for name in full_names if "." in name or not namespace]


def _definitions(tree):
    """Yields the JSON objects of the types and fields in a schema."""
    if isinstance(tree, list):
        for item in tree:
            yield from _definitions(item)
    elif isinstance(tree, dict):
        yield tree
        for key in ("type", "fields", "items", "values"):
            yield from _definitions(tree.get(key))
