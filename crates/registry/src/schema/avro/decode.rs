//! Avro's binary encoding, read into JSON text without building a tree.

use serde::Serialize;

use super::logical::{BinaryType, Logical, TimeType};
use super::{Avro, Node, NodeId, split_name};
use crate::schema::document::{Document, JsonText, escaped, reads_as_number};
use crate::schema::{Fault, JsonStyle, check_depth, read_zigzag, take};

/// Maximum number of items in the arrays of a payload that take no bytes, such as nulls. Without it, ten
/// bytes could stand for 2^62 items.
const EMPTY_ITEM_COUNT_MAX: usize = 100_000;

impl Avro {
    /// Returns the payload as JSON.
    pub fn decode(&self, payload: &[u8], style: JsonStyle) -> Result<String, Fault> {
        let mut decoder = Decoder::new(self, payload, Some(style));
        decoder.root()?;
        decoder.out.finish()
    }

    /// Errors: the payload is malformed, or has a value that its logical type does not allow.
    pub fn validate(&self, payload: &[u8]) -> Result<(), Fault> {
        Decoder { checks_logical_types: true, ..Decoder::new(self, payload, None) }.root()
    }
}

/// A reader of one payload.
pub(super) struct Decoder<'a> {
    pub schema: &'a Avro,
    /// The rest of the payload.
    pub bytes: &'a [u8],
    /// The style of the output, or `None` if the payload is only read.
    style: Option<JsonStyle>,
    /// `true` for a validation. A value that fails it is still shown, so that it does not hide its record.
    checks_logical_types: bool,
    out: JsonText,
    /// Number of items so far that took no bytes. See [`EMPTY_ITEM_COUNT_MAX`].
    empty_item_count: usize,
}

impl<'a> Decoder<'a> {
    pub fn new(schema: &'a Avro, bytes: &'a [u8], style: Option<JsonStyle>) -> Self {
        Self {
            schema,
            bytes,
            style,
            checks_logical_types: false,
            out: JsonText::default(),
            empty_item_count: 0,
        }
    }

    /// Reads the whole payload.
    fn root(&mut self) -> Result<(), Fault> {
        let root = self.schema.root;

        // Confluent's serializers write no length if the whole schema is of the type bytes.
        if matches!(self.schema.nodes[root], Node::Bytes) {
            return self.print_bytes(root, self.bytes);
        }

        self.value(root, 0)?;
        self.check_end()
    }

    /// Errors: the payload has more bytes.
    pub fn check_end(&self) -> Result<(), Fault> {
        if !self.bytes.is_empty() {
            return Err(Fault::new(format!("{} bytes follow the end of the data", self.bytes.len())));
        }
        Ok(())
    }

    /// Returns the next value as plain JSON. The decoder must have no style of its own.
    pub fn text_of(&mut self, node: NodeId) -> Result<String, Fault> {
        self.style = Some(JsonStyle::Plain);
        self.value(node, 0)?;

        self.style = None;
        std::mem::take(&mut self.out).finish()
    }

    /// Reads one value of the type `node`, and prints it if there is a style.
    fn value(&mut self, node: NodeId, depth: usize) -> Result<(), Fault> {
        check_depth(depth)?;
        self.out.check_size()?;

        match &self.schema.nodes[node] {
            Node::Null => self.push("null"),
            Node::Boolean => self.boolean().map(|flag| self.print(flag))?,
            Node::Int => self.int().and_then(|number| self.print_integer(node, number.into()))?,
            Node::Long => read_zigzag(&mut self.bytes).and_then(|number| self.print_integer(node, number))?,
            Node::Float => self.array().map(|bytes| self.print_float(f32::from_le_bytes(bytes)))?,
            Node::Double => self.array().map(|bytes| self.print_float(f64::from_le_bytes(bytes)))?,
            Node::String => self.string().and_then(|text| self.print_string(node, text))?,
            Node::Bytes => self.sized().and_then(|bytes| self.print_bytes(node, bytes))?,
            Node::Fixed { size, .. } => {
                take(&mut self.bytes, *size).and_then(|bytes| self.print_bytes(node, bytes))?
            }
            Node::Enum { symbols, .. } => self.select(symbols, "symbol").map(|symbol| self.print(symbol))?,

            Node::Array(item) => self.blocks(["[", "]"], |this, index| {
                this.value(*item, depth + 1).map_err(|fault| fault.within(index))
            })?,
            Node::Map(item) => self.blocks(["{", "}"], |this, _| {
                let key = this.string()?;
                this.member(key, *item, depth)
            })?,

            Node::Union(branches) => self.union(branches, depth)?,

            Node::Record { fields, .. } => {
                self.push("{");
                for (index, field) in fields.iter().enumerate() {
                    self.push(if index == 0 { "" } else { "," });
                    self.member(&field.name, field.node, depth)?;
                }
                self.push("}");
            }
        }
        Ok(())
    }

    /// Reads the value of a union. A branch is named as `{"branch": value}`. Null is never named.
    fn union(&mut self, branches: &[NodeId], depth: usize) -> Result<(), Fault> {
        let branch = *self.select(branches, "branch")?;
        let node = &self.schema.nodes[branch];

        let is_named = self.style == Some(JsonStyle::Avro) || self.schema.is_ambiguous(branches);
        if is_named && !matches!(node, Node::Null) {
            self.push("{");
            self.member(node.label(), branch, depth)?;
            self.push("}");
            return Ok(());
        }

        let start = self.out.size();
        self.value(branch, depth + 1)?;

        // A value that looks like a named branch is named too. For example, the encoder would take the map
        // `{"map":{}}` for an empty one.
        if self.looks_named(branches, node.label(), self.out.since(start)) {
            self.out.wrap(start, node.label());
        }
        Ok(())
    }

    /// Returns `true` if `json` has only one member, which is an object under the name of a branch. `label`
    /// is the name of the one branch besides null.
    fn looks_named(&self, branches: &[NodeId], label: &str, json: &[u8]) -> bool {
        // Only a text that starts with such a member is parsed.
        let Some(members) = json.strip_prefix(b"{\"") else { return false };
        let starts_with =
            |name: &str| members.strip_prefix(name.as_bytes()).is_some_and(|rest| rest.starts_with(b"\":{"));
        if !starts_with(label) && !starts_with(split_name(label).1) {
            return false;
        }
        Document::parse(json).is_ok_and(|value| self.schema.named_branch(branches, &value).is_some())
    }

    fn member(&mut self, name: &str, node: NodeId, depth: usize) -> Result<(), Fault> {
        self.print(name);
        self.push(":");
        self.value(node, depth + 1).map_err(|fault| fault.within(name))
    }

    /// Reads the items of an array or a map, and prints the punctuation around them.
    fn blocks(
        &mut self,
        [open, close]: [&str; 2],
        mut item: impl FnMut(&mut Self, u64) -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        self.push(open);
        self.items(|this, index| {
            this.push(if index == 0 { "" } else { "," });
            item(this, index)
        })?;
        self.push(close);
        Ok(())
    }

    /// Calls `item` with the index of each item of an array or a map, and returns their number.
    pub fn items(&mut self, mut item: impl FnMut(&mut Self, u64) -> Result<(), Fault>) -> Result<u64, Fault> {
        let mut index = 0;
        loop {
            // The items come in blocks, each after its count, and the count 0 ends them. A negative count is
            // followed by the block's size in bytes, which only serves to skip it.
            let count = read_zigzag(&mut self.bytes)?;
            if count == 0 {
                return Ok(index);
            }
            if count < 0 {
                let _block_size = read_zigzag(&mut self.bytes)?;
            }

            for _ in 0..count.unsigned_abs() {
                let size_before = self.bytes.len();
                item(self, index)?;
                index += 1;

                self.empty_item_count += usize::from(self.bytes.len() == size_before);
                if self.empty_item_count > EMPTY_ITEM_COUNT_MAX {
                    return Err(Fault::limit(format!("it has more than {EMPTY_ITEM_COUNT_MAX} empty items")));
                }
            }
        }
    }

    pub fn boolean(&mut self) -> Result<bool, Fault> {
        match take(&mut self.bytes, 1)? {
            [byte @ (0 | 1)] => Ok(*byte == 1),
            _ => Err(Fault::new("a boolean is neither 0 nor 1")),
        }
    }

    pub fn int(&mut self) -> Result<i32, Fault> {
        read_zigzag(&mut self.bytes)?.try_into().map_err(|_| Fault::new("an int has more than 32 bits"))
    }

    /// Reads an index, and returns that one of `items`. `what` names such an item in the error.
    pub fn select<'b, T>(&mut self, items: &'b [T], what: &str) -> Result<&'b T, Fault> {
        let index = read_zigzag(&mut self.bytes)?;
        let item = usize::try_from(index).ok().and_then(|index| items.get(index));
        item.ok_or_else(|| Fault::new(format!("there is no {what} with the index {index}")))
    }

    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], Fault> {
        take(&mut self.bytes, N)?.try_into().map_err(Fault::new)
    }

    /// Reads a length, and then that many bytes.
    pub fn sized(&mut self) -> Result<&'a [u8], Fault> {
        let size = usize::try_from(read_zigzag(&mut self.bytes)?);
        take(&mut self.bytes, size.map_err(|_| Fault::new("a length is negative"))?)
    }

    pub fn string(&mut self) -> Result<&'a str, Fault> {
        str::from_utf8(self.sized()?).map_err(|_| Fault::new("a string is not UTF-8"))
    }

    fn push(&mut self, text: &str) {
        if self.style.is_some() {
            self.out.push(text);
        }
    }

    fn print(&mut self, value: impl Serialize) {
        if self.style.is_some() {
            self.out.print(value);
        }
    }

    fn print_float(&mut self, number: impl Serialize + Into<f64> + Copy) {
        if self.style.is_some() {
            self.out.print_float(number);
        }
    }

    fn print_integer(&mut self, node: NodeId, number: i64) -> Result<(), Fault> {
        if let Some(Logical::Time(time_type @ TimeType::TimeOfDay(_))) = self.checked_type(node)
            && time_type.format(number).is_none()
        {
            return Err(Fault::new(format!("{number} is not a time of day")));
        }

        if let Some(Logical::Time(time_type)) = self.shown_type(node)
            && let Some(text) = time_type.format(number)
        {
            self.print(text);
        } else {
            self.print(number);
        }
        Ok(())
    }

    fn print_string(&mut self, node: NodeId, text: &str) -> Result<(), Fault> {
        if matches!(self.checked_type(node), Some(Logical::UuidText)) {
            BinaryType::Uuid.parse(&Document::String(text.to_owned()))?;
        }

        self.print(text);
        Ok(())
    }

    /// Prints bytes as their logical type if the style shows that, and otherwise with one character for each.
    fn print_bytes(&mut self, node: NodeId, bytes: &[u8]) -> Result<(), Fault> {
        let decimal = match self.schema.logical_types.get(&node) {
            Some(Logical::Binary(binary_type)) if binary_type.is_decimal() => Some(*binary_type),
            _ => None,
        };
        if self.checks_logical_types && decimal.is_some_and(|decimal| !decimal.is_valid_decimal(bytes)) {
            return Err(Fault::new("the decimal is malformed, or has more digits than its precision"));
        }
        if self.style.is_none() {
            return Ok(());
        }

        if let Some(Logical::Binary(binary_type)) = self.shown_type(node)
            && let Some(json) = binary_type.format(bytes)
        {
            self.push(&json);
            return Ok(());
        }

        // The one byte of 0.50 is the character `2`. With escapes, the encoder does not take it for two.
        let text: String = bytes.iter().copied().map(char::from).collect();
        if self.schema.decimals.contains(&node) && reads_as_number(&text) {
            self.push(&escaped(&text));
        } else {
            self.print(text);
        }
        Ok(())
    }

    /// Returns the logical type of `node`, if its values are checked.
    fn checked_type(&self, node: NodeId) -> Option<Logical> {
        if !self.checks_logical_types {
            return None;
        }
        self.schema.logical_types.get(&node).copied()
    }

    /// Returns the logical type of `node`, if the style shows those.
    fn shown_type(&self, node: NodeId) -> Option<Logical> {
        if self.style != Some(JsonStyle::Plain) {
            return None;
        }
        self.schema.logical_types.get(&node).copied()
    }
}
