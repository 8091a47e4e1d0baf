//! Options, as in `[(rules).double = { gte: -90.0 }]`. As in Confluent's registry, an option need not be
//! defined, and its value is not checked.

use std::collections::BTreeMap;
use std::fmt;

use prost_reflect::prost_types::UninterpretedOption;
use prost_reflect::{DynamicMessage, Kind, Value};

use super::link::value_name;
use super::scanner::{Scanner, decimal, into_string, quoted};
use crate::schema::{Fault, check_depth};

/// The error for a default of an edition that proto2 cannot express.
pub(super) const INHERITED_ENCODING: &str =
    "`message_encoding = DELIMITED` is supported only on a field: set it on each message field";

/// The options of a file, by the local name of their element. The name of an enum's value includes that of
/// the enum, and the name of the file is empty.
#[derive(Clone, Default)]
pub(super) struct Options(BTreeMap<String, Vec<Assignment>>);

impl Options {
    pub fn add(&mut self, element: &str, option: Assignment) {
        // `map_entry` is a part of the structure, and `features` is valid only in an edition.
        if matches!(&*option.path[0], "map_entry" | "features") {
            return;
        }

        // Only Wire reads a list outside of braces, so each item becomes an option of its own.
        for value in option.value.into_items() {
            let item = Assignment { path: option.path.clone(), value };
            self.0.entry(element.to_owned()).or_default().push(item);
        }
    }

    pub fn of(&self, element: &str) -> &[Assignment] {
        self.0.get(element).map_or(&[], Vec::as_slice)
    }

    /// Sorts the options of each element by name. The values of a repeated option keep their order.
    pub fn sort(&mut self) {
        for options in self.0.values_mut() {
            options.sort_by(|one, other| one.path.cmp(&other.path));
        }
    }

    /// Gives equal options one spelling, such as `(a).b = 1` and `(package.a) = { b: [1.0] }`.
    pub fn canonicalize(&mut self, package: &str) {
        let own_prefix = format!("({package}.");

        for options in self.0.values_mut() {
            let mut members = Vec::new();
            for Assignment { path, value } in options.drain(..) {
                let keys =
                    path.iter().map(|part| member_name(&part.replace("(.", "(").replace(&own_prefix, "(")));
                insert(&mut members, &Vec::from_iter(keys), value);
            }

            let members = canonical_members(members).into_iter();
            options.extend(members.map(|(name, value)| Assignment { path: vec![name], value }));
        }
    }
}

/// One option.
#[derive(Clone)]
pub(super) struct Assignment {
    /// The parts of the name, at least one. That of an extension has its parentheses.
    path: Vec<String>,
    pub value: Constant,
}

impl Assignment {
    /// Reads `name = value`.
    pub fn parse(scanner: &mut Scanner<'_>) -> Result<Self, Fault> {
        let path = parse_path(scanner)?;
        scanner.require('=')?;
        Ok(Self { path, value: Constant::parse(scanner, 0)? })
    }

    /// Returns the options in a message of a descriptor, such as `FieldOptions`.
    pub fn all_in(options: &DynamicMessage) -> Result<Vec<Self>, Fault> {
        let mut all = Vec::new();
        for (name, value) in members_of(options) {
            if name != "uninterpreted_option" {
                all.push(Self { path: vec![name.replace('[', "(").replace(']', ")")], value });
            }
        }

        // A compiler that does not know an option leaves it uninterpreted.
        let uninterpreted = options.get_field_by_name("uninterpreted_option");
        let uninterpreted = uninterpreted.as_deref().and_then(Value::as_list).unwrap_or_default();
        for option in uninterpreted.iter().filter_map(Value::as_message) {
            let text = uninterpreted_text(option.transcode_to().map_err(Fault::new)?);
            all.push(Self::parse(&mut Scanner::new(&text))?);
        }
        Ok(all)
    }

    pub fn has_name(&self, name: &str) -> bool {
        self.path == [name]
    }

    /// Returns `true` if the option gives a message field the encoding of a group.
    pub fn is_delimited_encoding(&self) -> bool {
        let Constant::Message(members) = &self.value else { return false };
        self.has_name("features")
            && members
                .iter()
                .any(|(name, value)| name == "message_encoding" && value.content() == b"DELIMITED")
    }

    /// Returns the option as a field of its message, in Protobuf's text format.
    pub fn text_format(&self) -> String {
        let names = Vec::from_iter(self.path.iter().map(|part| member_name(part)));
        format!("{}: {}{}", names.join(" { "), self.value, " }".repeat(names.len() - 1))
    }
}

impl fmt::Display for Assignment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} = {}", self.path.join("."), self.value)
    }
}

/// The fields of a message with their values. The name of an extension has its brackets.
type Members = Vec<(String, Constant)>;

/// The value of an option.
#[derive(Clone)]
pub(super) enum Constant {
    /// A number or a named value, as it was written.
    Literal(String),
    String(Vec<u8>),
    List(Vec<Self>),
    Message(Members),
}

impl Constant {
    /// Returns the content, whether or not it was quoted. Wire makes no difference, and Java's serializer
    /// sends the default of a `bytes` field without quotes.
    pub fn content(&self) -> Vec<u8> {
        match self {
            Self::Literal(text) => text.clone().into_bytes(),
            Self::String(bytes) => bytes.clone(),
            Self::List(_) | Self::Message(_) => self.to_string().into_bytes(),
        }
    }

    pub fn is_true(&self) -> bool {
        self.content() == b"true"
    }

    fn parse(scanner: &mut Scanner<'_>, depth: usize) -> Result<Self, Fault> {
        check_depth(depth)?;

        if scanner.accept('{') {
            Self::parse_message(scanner, '}', depth)
        } else if scanner.accept('<') {
            Self::parse_message(scanner, '>', depth)
        } else if scanner.accept('[') {
            let mut items = Vec::new();
            while !scanner.accept(']') {
                items.extend(Self::parse(scanner, depth + 1)?.into_items());
                scanner.accept(',');
            }
            Ok(Self::List(items))
        } else if scanner.is_at_string() {
            scanner.bytes().map(Self::String)
        } else {
            scanner.literal().map(Self::Literal)
        }
    }

    fn parse_message(scanner: &mut Scanner<'_>, end: char, depth: usize) -> Result<Self, Fault> {
        let mut members = Vec::new();
        while !scanner.accept(end) {
            let path = Vec::from_iter(parse_path(scanner)?.iter().map(|part| member_name(part)));
            scanner.accept(':');
            insert(&mut members, &path, Self::parse(scanner, depth + path.len())?);

            if !scanner.accept(',') {
                scanner.accept(';');
            }
        }
        Ok(Self::Message(members))
    }

    /// Converts the decoded value of an option in a descriptor. `kind` is that of its field.
    fn from_value(value: &Value, kind: &Kind) -> Self {
        // `Debug` keeps the fraction of `1.0`, which `Display` drops. Protobuf writes `NaN` as `nan`.
        let literal = |text: &dyn fmt::Debug| Self::Literal(format!("{text:?}").to_lowercase());

        match value {
            Value::Bool(flag) => literal(flag),
            Value::I32(number) => literal(number),
            Value::I64(number) => literal(number),
            Value::U32(number) => literal(number),
            Value::U64(number) => literal(number),
            Value::F32(number) => literal(number),
            Value::F64(number) => literal(number),
            Value::String(text) => Self::String(text.clone().into_bytes()),
            Value::Bytes(bytes) => Self::String(bytes.to_vec()),
            // Linking prefixes a value's name with that of its enum, which `value_name` removes again.
            Value::EnumNumber(number) => match kind.as_enum().and_then(|values| values.get_value(*number)) {
                Some(named) => Self::Literal(value_name(&named).to_owned()),
                None => literal(number),
            },
            Value::Message(message) => Self::Message(members_of(message)),
            Value::List(items) => Self::List(items.iter().map(|item| Self::from_value(item, kind)).collect()),
            Value::Map(map) => {
                let entry = kind.as_message().expect("the type of a map is its entry");
                let value_kind = entry.map_entry_value_field().kind();

                // The library's map has a random order.
                let mut entries = BTreeMap::new();
                for (key, value) in map {
                    let members = vec![
                        ("key".to_owned(), Self::from_value(&key.clone().into(), kind)),
                        ("value".to_owned(), Self::from_value(value, &value_kind)),
                    ];
                    entries.insert(key, Self::Message(members));
                }
                Self::List(entries.into_values().collect())
            }
        }
    }

    fn into_items(self) -> Vec<Self> {
        if let Self::List(items) = self { items } else { vec![self] }
    }

    /// Returns the key, if this is an entry of a map with sorted members.
    fn entry_key(&self) -> Option<String> {
        let Self::Message(members) = self else { return None };
        let [(first, key), (second, _)] = &members[..] else { return None };
        if first == "key" && second == "value" { Some(into_string(key.content())) } else { None }
    }
}

impl fmt::Display for Constant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Literal(text) => f.write_str(&decimal(text)),
            Self::String(bytes) => f.write_str(&quoted(bytes)),
            Self::List(items) => {
                write!(f, "[{}]", Vec::from_iter(items.iter().map(Self::to_string)).join(", "))
            }
            Self::Message(members) if members.is_empty() => f.write_str("{}"),
            Self::Message(members) => {
                let texts = members.iter().map(|(name, value)| format!("{name}: {value}"));
                write!(f, "{{ {} }}", Vec::from_iter(texts).join(", "))
            }
        }
    }
}

/// Reads the name of an option or of a member.
fn parse_path(scanner: &mut Scanner<'_>) -> Result<Vec<String>, Fault> {
    let mut path = Vec::new();
    loop {
        if scanner.accept('(') {
            path.push(format!("({})", scanner.dotted_name()?));
            scanner.require(')')?;
        } else if scanner.accept('[') {
            // The type of an `Any` is a URL.
            let mut segments = vec![scanner.dotted_name()?];
            while scanner.accept('/') {
                segments.push(scanner.dotted_name()?);
            }
            path.push(format!("[{}]", segments.join("/")));
            scanner.require(']')?;
        } else {
            path.push(scanner.word()?.to_owned());
        }

        check_depth(path.len())?;
        if !scanner.accept('.') {
            return Ok(path);
        }
    }
}

/// Returns a part of an option's name as it is written within braces.
fn member_name(part: &str) -> String {
    match part.strip_prefix('(') {
        Some(extension) => format!("[{}]", extension.trim_matches(['.', ')'])),
        None => part.to_owned(),
    }
}

/// Adds `value` at `path`, which is not empty, and creates the messages that lead there.
fn insert(members: &mut Members, path: &[String], value: Constant) {
    let name = &path[0];
    if path.len() == 1 {
        members.push((name.clone(), value));
    } else if let Some((_, Constant::Message(inner))) = members.iter_mut().rfind(|(other, _)| other == name) {
        insert(inner, &path[1..], value);
    } else {
        let mut inner = Vec::new();
        insert(&mut inner, &path[1..], value);
        members.push((name.clone(), Constant::Message(inner)));
    }
}

/// Returns the members in a fixed order, with one for each item of a list.
fn canonical_members(members: Members) -> Members {
    let mut canonical = Vec::new();
    for (name, value) in members {
        for item in value.into_items() {
            let item = match item {
                Constant::Message(inner) => Constant::Message(canonical_members(inner)),
                Constant::Literal(text) => Constant::Literal(canonical_literal(&text)),
                other => other,
            };
            canonical.push((name.clone(), item));
        }
    }

    // The sort is stable, so the items of a list keep their order. Only the entries of a map are sorted by
    // key.
    canonical.sort_by_cached_key(|(name, value)| (name.clone(), value.entry_key()));
    canonical
}

/// Returns one spelling for equal numbers, such as `1` for `0x1` and `1.0`.
fn canonical_literal(literal: &str) -> String {
    let text = decimal(literal);
    match text.parse::<f64>() {
        // Some stored texts have a `float` with the digits of a `double`: 0.10000000149011612 for 0.1.
        Ok(number) if number.is_finite() && number.fract() != 0.0 && f64::from(number as f32) == number => {
            format!("{:?}", number as f32)
        }
        _ => text.trim_end_matches(".0").to_owned(),
    }
}

fn members_of(message: &DynamicMessage) -> Members {
    let mut members = Vec::new();
    for (field, value) in message.fields() {
        let kind = field.kind();
        let name = match &kind {
            Kind::Message(group) if field.is_group() => group.name(),
            _ => field.name(),
        };
        members.push((name.to_owned(), Constant::from_value(value, &kind)));
    }
    for (extension, value) in message.extensions() {
        members
            .push((format!("[{}]", extension.full_name()), Constant::from_value(value, &extension.kind())));
    }
    members
}

fn uninterpreted_text(option: UninterpretedOption) -> String {
    let parts = option.name.into_iter();
    let parts =
        parts.map(|part| if part.is_extension { format!("({})", part.name_part) } else { part.name_part });
    let value = (option.identifier_value)
        .or(option.positive_int_value.map(|number| number.to_string()))
        .or(option.negative_int_value.map(|number| number.to_string()))
        .or(option.double_value.map(|number| format!("{number:?}").to_lowercase()))
        .or(option.string_value.map(|bytes| quoted(&bytes)))
        .unwrap_or_else(|| format!("{{ {} }}", option.aggregate_value.unwrap_or_default()));

    format!("{} = {value}", Vec::from_iter(parts).join("."))
}
