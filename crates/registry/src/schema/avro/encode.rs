//! Avro's binary encoding, written from JSON. A union's value may name its branch in both styles.

use std::collections::BTreeMap;

use super::logical::{BinaryType, Logical, integer};
use super::{Avro, Field, Node, NodeId};
use crate::decimal::Decimal;
use crate::schema::document::{Document, Member, escaped, reads_as_number};
use crate::schema::{Fault, JsonStyle, check_depth, write_zigzag};

/// The origin of a JSON value.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Input {
    /// A payload to encode.
    Data(JsonStyle),
    /// The default of a field that the payload lacks. It never names a branch, and may have unknown fields.
    /// It has the form of the underlying type, not that of a logical type.
    Default,
    /// A default that is only checked, and as leniently as in Java. The output is discarded.
    CheckedDefault,
}

/// The coarsest type to which a number has been rounded.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rounding {
    Exact,
    Double,
    Float,
}

impl Avro {
    pub fn encode(&self, value: &Document, style: JsonStyle, out: &mut Vec<u8>) -> Result<(), Fault> {
        let mut encoder = Encoder { schema: self, out, rounding: None, has_quoted_decimal: false };
        let input = Input::Data(style);

        // Confluent's deserializers expect no length if the whole schema is of the type bytes.
        if matches!(self.nodes[self.root], Node::Bytes) {
            let bytes = encoder.bytes(self.root, value, input)?;
            encoder.out.extend(bytes);
            return Ok(());
        }

        encoder.value(self.root, value, input, 0)
    }

    /// Errors: a default of any record, also in the imports, does not fit its field.
    pub fn check_defaults(&self) -> Result<(), Fault> {
        for node in &self.nodes {
            let Node::Record { fields, .. } = node else { continue };
            for (field, default) in fields.iter().filter_map(|field| Some((field, field.default.as_ref()?))) {
                let mut encoder =
                    Encoder { schema: self, out: &mut Vec::new(), rounding: None, has_quoted_decimal: false };
                let invalid = |fault| Fault::new(format!("invalid default: {fault}")).within(&field.name);
                encoder.value(field.node, default, Input::CheckedDefault, 0).map_err(invalid)?;
            }
        }
        Ok(())
    }
}

struct Encoder<'a> {
    schema: &'a Avro,
    out: &'a mut Vec<u8>,
    /// The coarsest rounding so far within the branch that is being tried, or `None` if no union depends on
    /// it. See [`Self::union`].
    rounding: Option<Rounding>,
    /// `true` once a string has been refused because it may be a decimal's digits or its bytes. A union must
    /// then not try its other branches, which would store yet another value.
    has_quoted_decimal: bool,
}

impl Encoder<'_> {
    /// Appends `value` as the type of the node `id`. Errors: it does not fit.
    fn value(&mut self, id: NodeId, value: &Document, input: Input, depth: usize) -> Result<(), Fault> {
        check_depth(depth)?;
        let node = &self.schema.nodes[id];
        let mismatch = || value.mismatch(node.label());

        // The escapes have a meaning only for bytes.
        if let Document::EscapedNumber(text) = value
            && !matches!(node, Node::Bytes | Node::Fixed { .. } | Node::Union(_))
        {
            return self.value(id, &Document::String(text.clone()), input, depth);
        }

        match (node, value) {
            // Of these defaults, Java checks only the JSON type.
            (Node::Bytes | Node::Fixed { .. } | Node::Enum { .. }, Document::String(_))
            | (Node::Float | Node::Double, Document::Number(_))
                if input == Input::CheckedDefault => {}
            (Node::Null, Document::Null) => {}
            (Node::Boolean, Document::Bool(flag)) => self.out.push(u8::from(*flag)),

            // Only data may have a date or a time as text.
            (Node::Int | Node::Long, Document::String(text)) => {
                let (Some(Logical::Time(time_type)), Input::Data(_)) =
                    (self.schema.logical_types.get(&id), input)
                else {
                    return Err(mismatch());
                };
                write_zigzag(time_type.parse(text)?, self.out);
            }
            (Node::Int, _) => write_zigzag(integer::<i32>(value).ok_or_else(mismatch)?.into(), self.out),
            (Node::Long, _) => write_zigzag(integer::<i64>(value).ok_or_else(mismatch)?, self.out),
            (Node::Float, _) => {
                let number = value.to_float::<f32>().ok_or_else(mismatch)?;
                self.track_rounding(value, input, number.into(), Rounding::Float);
                self.out.extend(number.to_le_bytes());
            }
            (Node::Double, _) => {
                let number = value.to_float::<f64>().ok_or_else(mismatch)?;
                self.track_rounding(value, input, number, Rounding::Double);
                self.out.extend(number.to_le_bytes());
            }

            (Node::String, Document::String(text)) => {
                // The text is only checked to be a UUID, and is stored as it is.
                if let (Some(Logical::UuidText), Input::Data(_)) = (self.schema.logical_types.get(&id), input)
                {
                    BinaryType::Uuid.parse(value)?;
                }
                self.sized(text.as_bytes());
            }
            (Node::Bytes, _) => {
                let bytes = self.bytes(id, value, input)?;
                self.sized(&bytes);
            }
            (Node::Fixed { size, .. }, _) => {
                let bytes = self.bytes(id, value, input)?;
                if bytes.len() != *size {
                    return Err(Fault::new(format!("expected {size} bytes, but found {}", bytes.len())));
                }
                self.out.extend(bytes);
            }

            (Node::Enum { symbols, .. }, Document::String(symbol)) => {
                let index = symbols.iter().position(|known| known == symbol);
                let unknown = || Fault::new(format!("{symbol:?} is not a symbol of {}", node.label()));
                write_zigzag(index.ok_or_else(unknown)? as i64, self.out);
            }

            (Node::Array(item), Document::Array(items)) => {
                self.count(items.len());
                for (index, value) in items.iter().enumerate() {
                    self.value(*item, value, input, depth + 1).map_err(|fault| fault.within(index))?;
                }
                self.out.push(0);
            }
            (Node::Map(item), Document::Object(members)) => {
                self.count(members.len());
                for (key, value) in members {
                    self.sized(key.as_bytes());
                    self.value(*item, value, input, depth + 1).map_err(|fault| fault.within(key))?;
                }
                self.out.push(0);
            }

            (Node::Union(branches), _) => self.union(branches, value, input, depth + 1)?,
            (Node::Record { fields, .. }, Document::Object(members)) => {
                self.record(fields, members, input, depth + 1)?
            }
            _ => return Err(mismatch()),
        }
        Ok(())
    }

    /// Returns the content of bytes or of a fixed.
    fn bytes(&mut self, id: NodeId, value: &Document, input: Input) -> Result<Vec<u8>, Fault> {
        if let Document::String(text) = value
            && self.schema.decimals.contains(&id)
            && reads_as_number(text)
        {
            self.check_quoted_decimal(id, text, input)?;
        }

        let Some(Logical::Binary(binary_type)) = self.schema.logical_types.get(&id).copied() else {
            return characters(value);
        };
        let text = match value {
            Document::String(text) => text,
            Document::EscapedNumber(_) => return characters(value),
            _ => return binary_type.parse(value),
        };

        // A string is either the logical type's text, or has one character for each byte. It can be both:
        // "12" is twelve in the plain style, and 0x3132 in Avro's.
        match input {
            Input::Data(JsonStyle::Plain) => binary_type.parse(value),
            Input::Data(JsonStyle::Avro) => match binary_type {
                // The text of a UUID is too long to be its bytes.
                BinaryType::Uuid if text.chars().count() != size_of::<u128>() => binary_type.parse(value),
                _ => characters(value),
            },
            Input::Default | Input::CheckedDefault => characters(value),
        }
    }

    /// Errors: `text`, which reads as a number, would be stored as the bytes of the decimal `id`.
    fn check_quoted_decimal(&mut self, id: NodeId, text: &str, input: Input) -> Result<(), Fault> {
        let remedy = match input {
            Input::CheckedDefault => return Ok(()),
            Input::Default => {
                "give the field a value, and correct its default in the schema, where zero is \"\\u0000\""
                    .to_owned()
            }
            Input::Data(style) => {
                let advice = match (self.schema.logical_types.contains_key(&id), style) {
                    (true, JsonStyle::Plain) => return Ok(()),
                    (true, JsonStyle::Avro) => "write the number without quotes",
                    (false, _) => "give the decimal a valid `precision` and `scale` in the schema",
                };
                format!("{advice}, or if you mean those bytes, write {}", escaped(text))
            }
        };

        self.has_quoted_decimal = true;
        Err(Fault::new(format!("Avro takes the string {text:?} for the bytes of another decimal: {remedy}")))
    }

    /// Raises `self.rounding` to `rounding` if `stored` is not the number that `value` has.
    fn track_rounding(&mut self, value: &Document, input: Input, stored: f64, rounding: Rounding) {
        if let (Some(coarsest), Document::Number(text), Input::Data(_)) = (&mut self.rounding, value, input)
            && !is_kept(text, stored)
        {
            *coarsest = rounding.max(*coarsest);
        }
    }

    /// Appends the fields in the order of the schema. A field that `members` lack gets its default.
    fn record(
        &mut self,
        fields: &[Field],
        members: &[Member],
        input: Input,
        depth: usize,
    ) -> Result<(), Fault> {
        // An unknown member of data is an error, because its value would be lost.
        let mut unmatched = BTreeMap::new();
        unmatched.extend(members.iter().map(|(name, value)| (name, value)));
        let values: Vec<_> = fields.iter().map(|field| unmatched.remove(&field.name)).collect();
        if let (Input::Data(_), Some(name)) = (input, unmatched.keys().next()) {
            return Err(Fault::new("the schema has no such field").within(name));
        }

        let default_input = if input == Input::CheckedDefault { input } else { Input::Default };
        for (field, value) in fields.iter().zip(values) {
            let written = match (value, &field.default) {
                (Some(value), _) => self.value(field.node, value, input, depth),
                (None, Some(default)) => self.value(field.node, default, default_input, depth),
                (None, None) => Err(Fault::new("it is missing, and has no default")),
            };
            written.map_err(|fault| fault.within(&field.name))?;
        }
        Ok(())
    }

    /// Appends the index of a branch, and `value` as that branch. JSON does not always name the branch, so
    /// this encodes the value with each branch in turn, and removes the output of those that are not chosen.
    fn union(
        &mut self,
        branches: &[NodeId],
        value: &Document,
        input: Input,
        depth: usize,
    ) -> Result<(), Fault> {
        let nodes = &self.schema.nodes;
        let label = |index: usize| nodes[branches[index]].label();

        // A default belongs to the first branch that it fits. For data, the order depends on the value.
        let mut attempts: Vec<_> = (0..branches.len()).map(|index| (index, value)).collect();
        let mut named = None;
        if matches!(input, Input::Data(_)) {
            attempts.sort_by_key(|(index, _)| rank(&nodes[branches[*index]], value));
            named = self.schema.named_branch(branches, value);
        }

        // The plain style does not name the branch of an optional value, whose own key may look like a name.
        // For example, `{"map": 1}` may be a map with one entry. That reading is tried second, so that a text
        // has the same value in both styles.
        if let Some(named) = named {
            attempts.insert(0, named);
        }

        // If the value names none of several branches, the one that rounds its numbers least wins. For
        // example, in `["float", "double"]`, 0.1 is a double. The number may lie deep within a record, so
        // `self.rounding` collects the rounding of each attempt.
        let is_choice =
            matches!(input, Input::Data(_)) && named.is_none() && self.schema.is_ambiguous(branches);
        let outer_rounding = self.rounding;
        let start = self.out.len();
        let mut best: Option<(Rounding, Vec<u8>)> = None;
        let mut closest = None;

        for (index, value) in attempts {
            self.rounding = if is_choice { Some(Rounding::Exact) } else { outer_rounding };
            write_zigzag(index as i64, self.out);

            match (self.value(branches[index], value, input, depth), self.rounding) {
                (Ok(()), _) if !is_choice => return Ok(()),

                // No other branch can be better than an exact one.
                (Ok(()), None | Some(Rounding::Exact)) => {
                    self.rounding = outer_rounding;
                    return Ok(());
                }
                (Ok(()), Some(rounding)) => {
                    if best.as_ref().is_none_or(|(least, _)| rounding < *least) {
                        best = Some((rounding, self.out[start..].to_vec()));
                    }
                }
                (Err(fault), _) if fault.is_limit || self.has_quoted_decimal => return Err(fault),
                (Err(fault), _) => {
                    // The error of one branch is reported only if it is clear that the value meant that
                    // branch.
                    if label(index) != "null" && (named.is_some() || !self.schema.is_ambiguous(branches)) {
                        closest.get_or_insert(fault);
                    }
                }
            }

            self.out.truncate(start);
        }

        // Every branch that fits has rounded a number, which counts for an enclosing union too.
        if let Some((rounding, bytes)) = best {
            self.rounding = outer_rounding.map(|outer| outer.max(rounding));
            self.out.extend(bytes);
            return Ok(());
        }

        let expected = || (0..branches.len().min(10)).map(label).collect::<Vec<_>>().join(" or ");
        Err(closest.unwrap_or_else(|| value.mismatch(&expected())))
    }

    fn sized(&mut self, bytes: &[u8]) {
        write_zigzag(bytes.len() as i64, self.out);
        self.out.extend_from_slice(bytes);
    }

    /// Appends the count of the one block of an array or a map. An empty one has no block.
    fn count(&mut self, count: usize) {
        if count > 0 {
            write_zigzag(count as i64, self.out);
        }
    }
}

/// Returns the place of a branch among those that are tried for a value that names none. The branches that
/// keep the value as it was written go first: in `["float", "long"]`, 16777217 is a long, and in
/// `["double", "string"]`, "NaN" is a string.
fn rank(branch: &Node, value: &Document) -> u8 {
    match (value, branch) {
        (Document::String(_) | Document::EscapedNumber(_), Node::String | Node::Enum { .. }) => 0,
        (Document::Number(text), Node::Int | Node::Long) if !text.contains(['.', 'e', 'E']) => 0,
        (Document::Number(_), Node::Bytes | Node::Fixed { .. }) => 1,
        (Document::Number(_), Node::Double) => 2,
        (Document::Number(_), Node::Float) => 3,
        _ => 4,
    }
}

/// Returns the bytes of a string with one character for each.
fn characters(value: &Document) -> Result<Vec<u8>, Fault> {
    let (Document::String(text) | Document::EscapedNumber(text)) = value else {
        return Err(value.mismatch("bytes"));
    };

    let bytes: Result<_, _> = text.chars().map(u8::try_from).collect();
    bytes.map_err(|_| Fault::new("bytes must be a string of the characters U+0000 to U+00FF"))
}

/// Returns `true` if a reader of `stored` gets the number that was written as `text`.
fn is_kept(text: &str, stored: f64) -> bool {
    let Some(written) = Decimal::parse(text) else { return false };

    // Programs write a double as the shortest text that identifies it, such as 0.1 or 3.3879237439845463e18.
    // So only a number in the form of an integer is compared with all digits of the double.
    let has_integer_form = !text.contains(['.', 'e', 'E']);
    let read = if has_integer_form { format!("{stored:.0}") } else { format!("{stored:e}") };
    Decimal::parse(&read).is_some_and(|read| read.compare(&written).is_eq())
}
