"""Random Protobuf schemas that both protoc and Wire accept.

A schema is made in two passes: first the tree of its types, so that a field can name a later type, and then
the text. Names repeat in different scopes, so that a name that is printed too short means another type.
"""

import dataclasses
import itertools
import random

# The files that need a reference. They are in the directory `files`.
RULES = "imports/rules.proto"
MONEY = "imports/money.proto"
IMPORTED_TYPES = {
    MONEY: [".shop.common.Money", ".shop.common.Money.Amount", ".shop.common.Money.Currency"],
    "google/protobuf/any.proto": ["google.protobuf.Any"],
    "google/protobuf/timestamp.proto": ["google.protobuf.Timestamp", ".google.protobuf.Timestamp"],
    "google/protobuf/wrappers.proto": ["google.protobuf.StringValue"],
}

PACKAGES = ["", "p", "shop", "shop.orders.v1", "shop.shop", "Item"]
MESSAGE_NAMES = ["Created", "Deleted", "Item", "Money", "LogEntry", "shop", "common", "Type_2"]
GROUP_PREFIX = "Part"
# As the first word of a field, these need a qualifier.
KEYWORD_NAMES = ["string", "message", "optional", "group", "map", "stream"]
FIELD_NAMES = ["name", "user_id", "createdAt", "URL", "x_2y", "_hidden", "package", "option", "max", "to"]
COMMENTS = ["// message Hidden {\n", "/* } message Hidden { */", '/** Zoë\'s "note".\n * More.\n */', "//\n"]

SIGNED = ["0", "7", "-1", "0x1F", "017", "-2147483648", "2147483647"]
UNSIGNED = ["0", "7", "0xff", "4294967295"]
FLOATS = [
    "0",
    "1",
    "-90.0",
    "0.1",
    "1e10",
    "1E-7",
    "-2.5e-3",
    "3.4e38",
    "16777216",
    "-0.0",
    "inf",
    "-inf",
    "nan",
]
LITERALS = {
    **dict.fromkeys(["int32", "sint32", "sfixed32"], SIGNED),
    **dict.fromkeys(["int64", "sint64", "sfixed64"], [*SIGNED, "-9223372036854775808", "9007199254740993"]),
    **dict.fromkeys(["uint32", "fixed32"], UNSIGNED),
    **dict.fromkeys(["uint64", "fixed64"], [*UNSIGNED, "18446744073709551615"]),
    "float": FLOATS,
    "double": [*FLOATS, "1.7976931348623157e308", "5e-324", "0.30000000000000004", "1e21"],
    "bool": ["true", "false"],
    "bytes": ['""', '"abc"', r'"\000\377"', r'"\x01\x80"', r'"\0011"', r'"\"\\\n"'],
    "string": [
        '""',
        '"plain"',
        '"Zoë 日本 🙂"',
        '"it\'s"',
        "'say \"hi\"'",
        '"two " "parts"',
        '"a - 1 . b { c : [d] };"',
        '"http://x/*y*/"',
        r'"^\\d+\\.\"$"',
        r'"tab\tline\n\r"',
        r'"\a\x01\177"',
    ],
}
MAP_KEYS = [name for name in LITERALS if name not in ("float", "double", "bytes")]
# The singular scalar fields of the message `rules.Rule`.
RULE_LITERALS = {
    "limit": LITERALS["double"],
    "ratio": LITERALS["float"],
    "low": LITERALS["sint64"],
    "high": LITERALS["uint64"],
    "pattern": LITERALS["string"],
    "prefix": LITERALS["bytes"],
    "strict": LITERALS["bool"],
    "level": ["LOW", "HIGH"],
}
STANDARD_OPTIONS = {
    "file": [
        'java_package = "com.example"',
        "java_multiple_files = true",
        'go_package = "example.com/shop;shop"',
        r'php_namespace = "Shop\\Orders"',
        "optimize_for = CODE_SIZE",
        "cc_enable_arenas = false",
    ],
    "message": ["deprecated = true"],
    "field": ["deprecated = false", "debug_redact = true"],
    "oneof": [],
    "enum": ["deprecated = true"],
    "value": ["deprecated = true"],
    "service": ["deprecated = true"],
    "method": ["idempotency_level = IDEMPOTENT"],
}


@dataclasses.dataclass
class Message:
    """A message. `path` is its name without the package.

    It has two `int32` fields that identify it in a decoded record: `common_TAG` has the number 1, as in all
    messages, and `own_TAG` has the number `tag`, as in no other.
    """

    path: str
    tag: int


class Schema:
    """The schema of one seed: its `text`, its `messages`, and the names of its `references`."""

    def __init__(self, seed):
        self._random = random.Random(seed)
        self._serials = itertools.count(2)
        self._is_proto3 = self._chance(0.55)
        self._has_groups = not self._is_proto3 and self._chance(0.4)
        self._written_out_share = self._pick([0, 0, 1, 1, 0.5])
        self._package = self._pick(PACKAGES)
        self._imports = self._some([RULES], 0.6) + self._some(IMPORTED_TYPES, 0.25)

        self.messages = []
        self._enums = []
        self._declare_types("", depth=0)

        self.references = [name for name in self._imports if name in (RULES, MONEY)]
        self.text = self._file()

    def _chance(self, probability):
        return self._random.random() < probability

    def _pick(self, choices):
        return self._random.choice(list(choices))

    def _shuffled(self, items):
        return self._random.sample(items, len(items))

    def _some(self, choices, probability):
        return self._shuffled([choice for choice in choices if self._chance(probability)])

    def _declare_types(self, scope, depth):
        names = MESSAGE_NAMES + self._some(KEYWORD_NAMES, 0.1)
        if depth == 0:
            # These would collide with the package of an import.
            names = [name for name in names if name not in ("shop", "common")]

        count = self._pick([[1, 1, 2, 3], [0, 1, 2, 3], [0, 0, 0, 2], [0]][depth])
        for name in self._random.sample(names, count):
            path = _join(scope, name)
            self.messages.append(Message(path, tag=1000 + len(self.messages)))
            self._declare_types(path, depth + 1)

        self._enums += [_join(scope, name) for name in self._some(["Status", "Kind"], 0.2)]

    def _file(self):
        header = self._some(COMMENTS, 0.2)
        if self._is_proto3:
            header.append(self._pick(['syntax = "proto3";', "syntax='proto3';"]))
        elif self._chance(0.8):
            header.append('syntax = "proto2";')

        if self._package:
            header.append(f"package {self._package};")
        header += [f'import {self._pick(["", "", "public "])}"{name}";' for name in self._imports]

        members = self._types_in("") + self._option_statements("file")
        if self._chance(0.2):
            members.append(self._service())

        text = "\n".join(header + self._shuffled(members)) + "\n"
        return text.replace("\n", "\r\n") if self._chance(0.1) else text

    def _block(self, head, members):
        lines = [line for member in members for line in [*self._some(COMMENTS, 0.02), member]]
        return "\n  ".join([head + " {", *(line.replace("\n", "\n  ") for line in lines)]) + "\n}"

    def _types_in(self, scope):
        messages = [self._message(message) for message in self.messages if _parent(message.path) == scope]
        return messages + [self._enum(path) for path in self._enums if _parent(path) == scope]

    def _message(self, message):
        scope = message.path
        optional = "" if self._is_proto3 else "optional "
        first_label = "" if self._is_proto3 else self._pick(["optional ", "required "])
        members = [
            f"{first_label}int32 common_{message.tag} = 1;",
            f"{optional}int32 own_{message.tag} = {message.tag};",
        ]

        members += [self._field(scope, self._label(), name) for name in self._some(FIELD_NAMES, 0.2)]
        for _ in range(self._pick([0, 0, 1, 1, 2])):
            members += self._map(scope)
        for _ in range(self._pick([0, 0, 0, 0, 1, 2])):
            members.append(self._oneof(scope))
        if self._has_groups and self._chance(0.4):
            members.append(self._group(scope, self._label()))
        if not self._is_proto3 and self._chance(0.15):
            members += self._extension(scope)

        members += self._some(["reserved 2005, 2000 to 2002;", 'reserved "old", "gone";'], 0.1)
        members += self._types_in(scope) + self._option_statements("message")
        return self._block(f"message {_last(scope)}", self._shuffled(members)) + self._pick(["", "", "", ";"])

    def _label(self):
        return self._pick(["optional ", "repeated ", "" if self._is_proto3 else "optional "])

    def _type_name(self, path, scope):
        """Returns a name that means the type `path` inside the message `scope`."""
        is_child = _parent(path) == scope
        if is_child and _last(path) not in KEYWORD_NAMES and self._chance(0.7):
            return _last(path)
        return "." + _join(self._package, path)

    def _type(self, scope):
        """Returns the name of a type, and the literals that can be its default."""
        imported = [name for file in self._imports for name in IMPORTED_TYPES.get(file, [])]
        if imported and self._chance(0.15):
            return self._pick(imported), []

        if self._enums and self._chance(0.15):
            path = self._pick(self._enums)
            return self._type_name(path, scope), [f"{_last(path).upper()}_ON"]

        if self._chance(0.3):
            return self._type_name(self._pick(self.messages).path, scope), []

        scalar = self._pick([*LITERALS, "string", "string", "double"])
        return scalar, LITERALS[scalar]

    def _field(self, scope, label, name=None):
        number = next(self._serials)
        type_name, defaults = self._type(scope)
        is_repeated = label == "repeated "

        options = self._options("field") + self._some([f'json_name = "json-{number}"'], 0.1)
        if defaults and not is_repeated and not self._is_proto3:
            options += self._some([f"default = {self._pick(defaults)}"], 0.6)
        if defaults and is_repeated and type_name not in ("string", "bytes"):
            options += self._some([f"packed = {self._pick(LITERALS['bool'])}"], 0.4)
        if type_name == "int64":
            options += self._some(["jstype = JS_STRING"], 0.4)

        name = name or f"field_{number}"
        spelled_number = hex(number) if self._chance(0.05) else number
        return f"{label}{type_name} {name} = {spelled_number}{_bracketed(self._shuffled(options))};"

    def _map(self, scope):
        """Returns a `map<>` field, or a field and its entry, as Confluent's Java client writes it."""
        number = next(self._serials)
        name, entry = self._pick([("labels", "Labels"), ("by_user_", "ByUser"), ("itemsById", "ItemsById")])
        entry += f"{number}Entry"
        key = self._pick(MAP_KEYS)
        value, _ = self._type(scope)
        rest = f"{name}{number} = {number}{_bracketed(self._options('field'))};"

        if not self._chance(self._written_out_share):
            return [f"map<{key}, {value}> {rest}"]

        label = "" if self._is_proto3 else "optional "
        members = ["option map_entry = true;", f"{label}{key} key = 1;", f"{label}{value} value = 2;"]
        field = f"repeated {self._type_name(_join(scope, entry), scope)} {rest}"
        return [field, self._block(f"message {entry}", members)]

    def _oneof(self, scope):
        members = [self._field(scope, label="") for _ in range(self._pick([1, 2, 3]))]
        if self._has_groups and self._chance(0.3):
            members.append(self._group(scope, label=""))

        members = self._option_statements("oneof") + self._shuffled(members)
        return self._block(f"oneof choice_{next(self._serials)}", members)

    def _group(self, scope, label):
        number = next(self._serials)
        fields = [self._field(scope, self._label()) for _ in range(self._pick([0, 1, 2]))]
        return self._block(f"{label}group {GROUP_PREFIX}{number} = {number}", fields)

    def _extension(self, scope):
        ranges = self._pick(["3000", "3000 to max", "4000, 3000 to 3009"])
        type_name, _ = self._type(scope)
        field = f"{self._label()}{type_name} added = 3000{_bracketed(self._options('field'))};"
        return [f"extensions {ranges};", self._block(f"extend {self._type_name(scope, scope)}", [field])]

    def _enum(self, path):
        others = [("ON", "5"), *self._some([("BELOW", "-1"), ("HEX", "0x10"), ("SAME", "5")], 0.3)]
        members = self._option_statements("enum")
        if ("SAME", "5") in others:
            members.append("option allow_alias = true;")

        for name, number in [("UNSET", "0"), *self._shuffled(others)]:
            members.append(f"{_last(path).upper()}_{name} = {number}{_bracketed(self._options('value'))};")

        members += self._some(["reserved 100 to max, 30;", 'reserved "GONE";'], 0.15)
        return self._block(f"enum {_last(path)}", members)

    def _service(self):
        def argument():
            return self._pick(["", "stream "]) + self._type_name(self._pick(self.messages).path, "")

        members = self._option_statements("service")
        for name in self._some(["Get", "Put", "Watch"], 0.6):
            head = f"rpc {name} ({argument()}) returns ({argument()})"
            options = self._option_statements("method")
            members.append(self._block(head, options) if options else head + ";")
        return self._block("service Orders", members)

    def _option_statements(self, kind):
        return [f"option {option};" for option in self._options(kind)]

    def _options(self, kind):
        """Returns options for a kind of element, each as `NAME = VALUE`."""
        options = self._some(STANDARD_OPTIONS[kind], 0.3 if kind == "file" else 0.05)
        if RULES not in self._imports or self._chance(0.8):
            return options

        if kind == "field":
            options += self._some([f"(rules.weight) = {self._pick(LITERALS['double'])}"], 0.2)
            options += self._some([f'(rules.tag) = "{tag}"' for tag in "abc"], 0.2)

        name = f"({self._pick(['', '', '.'])}rules.on_{kind})"
        if self._chance(0.7):
            return [*options, f"{name} = {self._aggregate(depth=0)}"]

        for field in self._some(RULE_LITERALS, 0.2):
            path = self._pick(["", "", "items."]) + field
            options.append(f"{name}.{path} = {self._pick(RULE_LITERALS[field])}")
        return options + self._some([f"{name}.(rules.extra) = -3"], 0.1)

    def _aggregate(self, depth):
        """Returns a `rules.Rule` in Protobuf's text format."""
        entries = [f"{field}: {self._pick(RULE_LITERALS[field])}" for field in self._some(RULE_LITERALS, 0.2)]
        entries += self._some(
            [
                "[rules.extra]: -3",
                "numbers: [3, -1, 2]",
                "numbers: -4",
                "words: []",
                f'words: ["z", {self._pick(LITERALS["string"])}]',
                'labels { key: "k" value: "v" }',
                'labels: [{key: "b", value: "1"}, {key: "a", value: "2"}]',
            ],
            0.1,
        )

        if depth < 2 and self._chance(0.2):
            entries.append(f"items{self._pick([':', ''])} {self._aggregate(depth + 1)}")
        if depth < 2 and self._chance(0.1):
            entries.append(f"any_of: [{self._aggregate(depth + 1)}, {self._aggregate(depth + 1)}]")

        separator = self._pick([", ", ", ", " ", "\n", "; ", ", // note }\n"])
        return "{" + separator.join(self._shuffled(entries)) + "}"


def _bracketed(options):
    return f" [{', '.join(options)}]" if options else ""


def _join(scope, name):
    return f"{scope}.{name}" if scope else name


def _parent(path):
    return path.rpartition(".")[0]


def _last(path):
    return path.rpartition(".")[2]
