//! The schema of a table, and its JSON. Source: Iceberg's table specification, appendix C.

pub(crate) mod evolution;

use anyhow::ensure;
use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};

use crate::row::{NESTING_MAX, PRECISION_MAX, Primitive};

/// A field of a struct, the element of a list, or the key or the value of a map.
#[derive(Clone, Debug)]
pub(crate) struct Column {
    /// The id, by which files and statistics name the column. It is unique in the table, and never reused.
    pub id: i32,
    pub name: String,
    pub column_type: ColumnType,
    /// The comment that another engine has added.
    pub doc: Option<String>,
}

/// Invariant: only the keys of maps are required.
#[derive(Clone, Debug)]
pub(crate) enum ColumnType {
    Primitive(Primitive),
    /// Invariant: at least one field is not foreign.
    Struct(Vec<Column>),
    /// Invariant: the element is not foreign.
    List(Box<Column>),
    /// The key and the value. Invariant: the key is primitive, and the value is not foreign.
    Map(Box<Column>, Box<Column>),
    /// The JSON of a type that another engine has added, and that no row can have, such as `time`. Data files
    /// omit such a column, so it is null.
    Foreign(Box<RawValue>),
}

impl Column {
    pub fn new(id: i32, name: impl Into<String>, column_type: ColumnType) -> Self {
        Self { id, name: name.into(), column_type, doc: None }
    }

    pub const fn is_foreign(&self) -> bool {
        matches!(self.column_type, ColumnType::Foreign(_))
    }

    /// Returns the number of primitive columns that a data file has for this one.
    pub fn leaf_count(&self) -> usize {
        match &self.column_type {
            ColumnType::Primitive(_) => 1,
            ColumnType::Struct(fields) => fields.iter().map(Self::leaf_count).sum(),
            ColumnType::List(element) => element.leaf_count(),
            ColumnType::Map(key, value) => key.leaf_count() + value.leaf_count(),
            ColumnType::Foreign(_) => 0,
        }
    }
}

/// The size of some columns with all their parts.
#[derive(Clone, Copy, Default)]
pub(crate) struct Extent {
    pub column_count: usize,
    /// Bytes of the full path of each column. A data file repeats those for each row group.
    pub paths_size: usize,
}

impl Extent {
    pub fn of(schema: &Schema) -> Self {
        let mut extent = Self::default();
        schema.columns.iter().for_each(|column| extent.add(column, 0));
        extent
    }

    fn add(&mut self, column: &Column, parent_path_size: usize) {
        let path_size = parent_path_size + column.name.len();
        self.column_count += 1;
        self.paths_size += path_size;

        match &column.column_type {
            ColumnType::Primitive(_) | ColumnType::Foreign(_) => {}
            ColumnType::Struct(fields) => fields.iter().for_each(|field| self.add(field, path_size)),
            ColumnType::List(element) => self.add(element, path_size),
            ColumnType::Map(key, value) => {
                [key, value].into_iter().for_each(|part| self.add(part, path_size))
            }
        }
    }
}

/// One version of a table's columns.
#[derive(Clone, Debug, Default)]
pub(crate) struct Schema {
    pub id: i32,
    pub columns: Vec<Column>,
}

impl Schema {
    /// Errors: the JSON is no schema, or has a required column, for which a row may have no value.
    pub fn parse(json: &RawValue) -> anyhow::Result<Self> {
        let SchemaJson { schema_id, fields, .. } = serde_json::from_str::<SchemaJson>(json.get())?;

        let mut columns = Vec::new();
        for field in fields {
            ensure!(!field.required, "its column {:.200} is required: make it optional", field.name);
            columns.push(parse_field(field, 1));
        }
        Ok(Self { id: schema_id, columns })
    }

    pub fn to_json(&self) -> Box<RawValue> {
        let fields = self.columns.iter().map(field_json).collect();
        raw(&SchemaJson { kind: "struct".to_owned(), schema_id: self.id, fields })
    }
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct SchemaJson {
    #[serde(rename = "type")]
    kind: String,
    schema_id: i32,
    fields: Vec<FieldJson>,
}

#[derive(Serialize, Deserialize)]
struct FieldJson {
    id: i32,
    name: String,
    required: bool,
    #[serde(rename = "type")]
    field_type: Box<RawValue>,
    #[serde(skip_serializing_if = "Option::is_none")]
    doc: Option<String>,
}

#[derive(Serialize, Deserialize)]
struct StructJson {
    #[serde(rename = "type")]
    kind: String,
    fields: Vec<FieldJson>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct ListJson {
    #[serde(rename = "type")]
    kind: String,
    element_id: i32,
    element: Box<RawValue>,
    element_required: bool,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct MapJson {
    #[serde(rename = "type")]
    kind: String,
    key_id: i32,
    key: Box<RawValue>,
    value_id: i32,
    value: Box<RawValue>,
    value_required: bool,
}

/// The names of the primitive types without parameters.
const PRIMITIVE_NAMES: [(Primitive, &str); 10] = [
    (Primitive::Boolean, "boolean"),
    (Primitive::Int, "int"),
    (Primitive::Long, "long"),
    (Primitive::Float, "float"),
    (Primitive::Double, "double"),
    (Primitive::Date, "date"),
    (Primitive::Timestamp, "timestamp"),
    (Primitive::TimestampTz, "timestamptz"),
    (Primitive::String, "string"),
    (Primitive::Binary, "binary"),
];

fn parse_field(field: FieldJson, nesting: usize) -> Column {
    let column_type = parse_type(&field.field_type, nesting).unwrap_or(ColumnType::Foreign(field.field_type));
    Column { id: field.id, name: field.name, column_type, doc: field.doc }
}

/// Returns `None` for a foreign type. `nesting` is the number of structs, lists and maps around it.
fn parse_type(json: &RawValue, nesting: usize) -> Option<ColumnType> {
    let text = json.get();
    if let Ok(name) = serde_json::from_str::<String>(text) {
        return parse_primitive(&name).map(ColumnType::Primitive);
    }
    if nesting >= NESTING_MAX {
        return None;
    }

    let part =
        |id, name, json: &RawValue| Some(Box::new(Column::new(id, name, parse_type(json, nesting + 1)?)));
    if let Ok(list) = serde_json::from_str::<ListJson>(text) {
        if list.element_required {
            return None;
        }
        return Some(ColumnType::List(part(list.element_id, "element", &list.element)?));
    }

    if let Ok(map) = serde_json::from_str::<MapJson>(text) {
        let key = part(map.key_id, "key", &map.key)?;
        if map.value_required || !matches!(key.column_type, ColumnType::Primitive(_)) {
            return None;
        }
        return Some(ColumnType::Map(key, part(map.value_id, "value", &map.value)?));
    }

    let fields = serde_json::from_str::<StructJson>(text).ok()?.fields;
    if fields.iter().any(|field| field.required) {
        return None;
    }
    let columns: Vec<_> = fields.into_iter().map(|field| parse_field(field, nesting + 1)).collect();
    columns.iter().any(|column| !column.is_foreign()).then_some(ColumnType::Struct(columns))
}

fn parse_primitive(name: &str) -> Option<Primitive> {
    let Some(parameters) = name.strip_prefix("decimal(") else {
        return PRIMITIVE_NAMES.into_iter().find(|(_, known)| *known == name).map(|(primitive, _)| primitive);
    };

    let (precision, scale) = parameters.strip_suffix(')')?.split_once(',')?;
    let precision = precision.trim().parse().ok()?;
    let scale = scale.trim().parse().ok()?;
    let is_valid = (1..=PRECISION_MAX).contains(&precision) && scale <= precision;
    is_valid.then_some(Primitive::Decimal { precision, scale })
}

fn field_json(column: &Column) -> FieldJson {
    FieldJson {
        id: column.id,
        name: column.name.clone(),
        required: false,
        field_type: type_json(&column.column_type),
        doc: column.doc.clone(),
    }
}

fn type_json(column_type: &ColumnType) -> Box<RawValue> {
    match column_type {
        ColumnType::Primitive(Primitive::Decimal { precision, scale }) => {
            raw(&format!("decimal({precision}, {scale})"))
        }
        ColumnType::Primitive(primitive) => {
            let (_, name) =
                PRIMITIVE_NAMES.into_iter().find(|(known, _)| known == primitive).expect("it has a name");
            raw(&name)
        }
        ColumnType::Struct(columns) => {
            raw(&StructJson { kind: "struct".to_owned(), fields: columns.iter().map(field_json).collect() })
        }
        ColumnType::List(element) => raw(&ListJson {
            kind: "list".to_owned(),
            element_id: element.id,
            element: type_json(&element.column_type),
            element_required: false,
        }),
        ColumnType::Map(key, value) => raw(&MapJson {
            kind: "map".to_owned(),
            key_id: key.id,
            key: type_json(&key.column_type),
            value_id: value.id,
            value: type_json(&value.column_type),
            value_required: false,
        }),
        ColumnType::Foreign(json) => json.clone(),
    }
}

/// Returns the JSON of a value whose maps have texts or numbers as keys.
pub(crate) fn raw(value: &impl Serialize) -> Box<RawValue> {
    to_raw_value(value).expect("the value has a JSON form")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_of_another_engine_survive_a_new_schema() {
        let text = concat!(
            r#"{"type":"struct","schema-id":3,"fields":["#,
            r#"{"id":1,"name":"a","required":false,"type":"decimal(9, 2)","doc":"net"},"#,
            r#"{"id":2,"name":"b","required":false,"type":"time"},"#,
            r#"{"id":3,"name":"c","required":false,"type":"#,
            r#"{"type":"list","element-id":4,"element":"int","element-required":true}}]}"#,
        );
        let schema = Schema::parse(&RawValue::from_string(text.to_owned()).unwrap()).unwrap();

        assert_eq!(schema.columns.iter().map(Column::leaf_count).collect::<Vec<_>>(), [1, 0, 0]);
        assert_eq!(schema.to_json().get(), text);
    }
}
