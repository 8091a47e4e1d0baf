//! Avro's binary encoding, written from JSON. A union's value may name its branch in both styles.

use serde_json::{Map, Value};

use super::decode::SCALE_MAX;
use super::{Avro, Field, Node, NodeId, split_name};
use crate::schema::{Fault, JsonStyle, check_depth, write_zigzag};

/// The origin of a JSON value.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Input {
    Data(JsonStyle),
    /// A default never names a branch, and may have unknown fields.
    Default,
}

impl Avro {
    pub fn encode(&self, value: &Value, style: JsonStyle, out: &mut Vec<u8>) -> Result<(), Fault> {
        Encoder { schema: self, out }.value(self.root, value, Input::Data(style), 0)
    }

    pub fn check_defaults(&self) -> Result<(), Fault> {
        for node in &self.nodes {
            let Node::Record { fields, .. } = node else { continue };
            for (field, default) in fields.iter().filter_map(|field| Some((field, field.default.as_ref()?))) {
                let mut encoder = Encoder { schema: self, out: &mut Vec::new() };
                let invalid = |fault| Fault::new(format!("invalid default: {fault}")).within(&field.name);
                encoder.value(field.node, default, Input::Default, 0).map_err(invalid)?;
            }
        }
        Ok(())
    }
}

struct Encoder<'a> {
    schema: &'a Avro,
    out: &'a mut Vec<u8>,
}

impl Encoder<'_> {
    fn value(&mut self, id: NodeId, value: &Value, input: Input, depth: usize) -> Result<(), Fault> {
        check_depth(depth)?;
        let node = &self.schema.nodes[id];
        let mismatch = || mismatch(node.label(), value);
        match (node, value) {
            (Node::Null, Value::Null) => {}
            (Node::Boolean, Value::Bool(flag)) => self.out.push(u8::from(*flag)),
            (Node::Int, _) => {
                let number = value.as_i64().filter(|number| i32::try_from(*number).is_ok());
                write_zigzag(number.ok_or_else(mismatch)?, self.out);
            }
            (Node::Long, _) => write_zigzag(value.as_i64().ok_or_else(mismatch)?, self.out),
            (Node::Float, _) => {
                let number = float(value).filter(|it| (*it as f32).is_finite() == it.is_finite());
                self.out.extend((number.ok_or_else(mismatch)? as f32).to_le_bytes());
            }
            (Node::Double, _) => self.out.extend(float(value).ok_or_else(mismatch)?.to_le_bytes()),
            (Node::String, Value::String(text)) => self.sized(text.as_bytes()),
            (Node::Bytes { scale }, _) => self.sized(&bytes(value, *scale, None, input)?),
            (Node::Fixed { size, scale, .. }, _) => {
                let bytes = bytes(value, *scale, Some(*size), input)?;
                // Java does not check the size of a default.
                if bytes.len() != *size && !(input == Input::Default && depth <= 1) {
                    return Err(Fault::new(format!("expected {size} bytes, but found {}", bytes.len())));
                }
                self.out.extend(bytes);
            }
            (Node::Enum { symbols, .. }, Value::String(symbol)) => {
                let index = symbols.iter().position(|it| it == symbol);
                let unknown = || Fault::new(format!("{value} is not a symbol of {}", node.label()));
                write_zigzag(index.ok_or_else(unknown)? as i64, self.out);
            }
            (Node::Array(item), Value::Array(items)) => {
                self.count(items.len());
                for (index, value) in items.iter().enumerate() {
                    self.value(*item, value, input, depth + 1).map_err(|fault| fault.within(index))?;
                }
                self.out.push(0);
            }
            (Node::Map(item), Value::Object(members)) => {
                self.count(members.len());
                for (key, value) in members {
                    self.sized(key.as_bytes());
                    self.value(*item, value, input, depth + 1).map_err(|fault| fault.within(key))?;
                }
                self.out.push(0);
            }
            (Node::Union(branches), _) => self.union(branches, value, input, depth + 1)?,
            (Node::Record { fields, .. }, Value::Object(members)) => {
                self.record(fields, members, input, depth + 1)?
            }
            _ => return Err(mismatch()),
        }
        Ok(())
    }

    fn record(
        &mut self,
        fields: &[Field],
        members: &Map<String, Value>,
        input: Input,
        depth: usize,
    ) -> Result<(), Fault> {
        let known_count = fields.iter().filter(|field| members.contains_key(&field.name)).count();
        if input != Input::Default && known_count < members.len() {
            let unknown = members.keys().find(|name| fields.iter().all(|field| field.name != **name));
            return Err(Fault::new("the schema has no such field").within(unknown.map_or("", |name| name)));
        }
        for field in fields {
            let written = match (members.get(&field.name), &field.default) {
                (Some(value), _) => self.value(field.node, value, input, depth),
                (None, Some(default)) => self.value(field.node, default, Input::Default, depth),
                (None, None) => Err(Fault::new("it is missing, and has no default")),
            };
            written.map_err(|fault| fault.within(&field.name))?;
        }
        Ok(())
    }

    fn union(&mut self, branches: &[NodeId], value: &Value, input: Input, depth: usize) -> Result<(), Fault> {
        let nodes = &self.schema.nodes;
        let label = |index: usize| nodes[branches[index]].label();
        let wrapper = value.as_object().filter(|it| it.len() == 1 && input != Input::Default);
        let named = wrapper.and_then(|it| it.iter().next()).and_then(|(name, inner)| {
            let find =
                |simplify: fn(&str) -> &str| (0..branches.len()).find(|it| simplify(label(*it)) == name);
            Some((find(|full| full).or_else(|| find(|full| split_name(full).1))?, inner))
        });
        let mut attempts: Vec<_> = (0..branches.len()).map(|index| (index, value)).collect();
        // The plain style does not name the branch of an optional value, whose own key may look like a name.
        let is_named_first = input != Input::Data(JsonStyle::Plain) || self.schema.is_ambiguous(branches);
        if let Some(named) = named {
            attempts.insert(if is_named_first { 0 } else { attempts.len() }, named);
        }
        let start = self.out.len();
        let mut closest = None;
        for (index, value) in attempts {
            write_zigzag(index as i64, self.out);
            let Err(fault) = self.value(branches[index], value, input, depth) else { return Ok(()) };
            if fault.is_limit {
                return Err(fault);
            }
            self.out.truncate(start);
            if label(index) != "null" && (named.is_some() || !self.schema.is_ambiguous(branches)) {
                closest.get_or_insert(fault);
            }
        }
        let expected = || (0..branches.len().min(10)).map(label).collect::<Vec<_>>().join(" or ");
        Err(closest.unwrap_or_else(|| mismatch(&expected(), value)))
    }

    fn sized(&mut self, bytes: &[u8]) {
        write_zigzag(bytes.len() as i64, self.out);
        self.out.extend_from_slice(bytes);
    }

    fn count(&mut self, count: usize) {
        if count > 0 {
            write_zigzag(count as i64, self.out);
        }
    }
}

fn mismatch(expected: &str, value: &Value) -> Fault {
    let found = match value {
        Value::Array(_) => "an array".to_owned(),
        Value::Object(_) => "an object".to_owned(),
        _ => value.to_string(),
    };
    Fault::new(format!("expected {expected}, but found {found}"))
}

fn float(value: &Value) -> Option<f64> {
    match value.as_str() {
        Some(text @ ("NaN" | "Infinity" | "-Infinity")) => text.parse().ok(),
        _ => value.as_f64(),
    }
}

/// Returns the bytes of a string with one character for each, or those of a decimal.
fn bytes(value: &Value, scale: Option<usize>, size: Option<usize>, input: Input) -> Result<Vec<u8>, Fault> {
    match (value, scale) {
        (Value::Number(number), Some(scale @ ..=SCALE_MAX)) => decimal(&number.to_string(), scale, size),
        (Value::String(text), Some(scale @ ..=SCALE_MAX)) if input == Input::Data(JsonStyle::Plain) => {
            decimal(text, scale, size)
        }
        // Avro's JSON has one character for each byte, so these digits would become another number.
        (Value::String(text), Some(_))
            if input == Input::Data(JsonStyle::Avro) && text.contains('.') && is_number(text) =>
        {
            Err(Fault::new(format!("write the decimal {text} without quotes: a string has its bytes")))
        }
        (Value::String(text), _) => {
            let bytes: Result<_, _> = text.chars().map(u8::try_from).collect();
            bytes.map_err(|_| Fault::new("bytes must be a string of the characters U+0000 to U+00FF"))
        }
        _ => Err(mismatch("bytes", value)),
    }
}

fn is_number(text: &str) -> bool {
    text.parse::<serde_json::Number>().is_ok()
}

fn decimal(text: &str, scale: usize, size: Option<usize>) -> Result<Vec<u8>, Fault> {
    let invalid =
        || Fault::new(format!("`{text}` is not a decimal with at most {scale} digits after the point"));
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let fraction = fraction.trim_end_matches('0');
    if fraction.len() > scale || whole.is_empty() {
        return Err(invalid());
    }
    let unscaled: i128 = format!("{whole}{fraction:0<scale$}").parse().map_err(|_| invalid())?;
    let sign_bits = if unscaled < 0 { unscaled.leading_ones() } else { unscaled.leading_zeros() } as usize;
    let bytes = &unscaled.to_be_bytes()[(sign_bits - 1) / 8..];
    // A larger size fails in the caller, without this allocation.
    let padding = size.filter(|size| *size <= 64).map_or(0, |size| size.saturating_sub(bytes.len()));
    Ok([&vec![if unscaled < 0 { 0xff } else { 0 }; padding], bytes].concat())
}
