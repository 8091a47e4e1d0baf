//! The choice of a column for each field of a record's schema (docs/guide/tables.md#columns).
//!
//! Every field gets a column that can hold its values: if none can, one is added. So no change of a schema
//! loses a value, and no column is ever dropped or narrowed.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{Column, ColumnType, Extent, Schema};
use crate::row::{COLUMN_COUNT_MAX, Field, Primitive, Type};

/// The table property with the [`Origins`].
pub(crate) const ORIGINS_PROPERTY: &str = "ottla.columns";
/// The name of the field of the partition spec.
pub(crate) const DAY_FIELD: &str = "kafka_timestamp_day";

/// The names that no column at the top level may have. All but the first are metadata columns of Spark.
const RESERVED_NAMES: [&str; 8] = [
    DAY_FIELD,
    "_file",
    "_pos",
    "_deleted",
    "_spec_id",
    "_partition",
    "_row_id",
    "_last_updated_sequence_number",
];
/// Maximum number of characters of a name, without its suffix.
const NAME_LENGTH_MAX: usize = 128;
/// Maximum size in bytes of the paths of all columns, and again of all texts in the [`Origins`].
const NAMES_SIZE_MAX: usize = 256 << 10;

/// The fields that have gone to each column, by its id, as far as the column's name does not tell.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(crate) struct Origins {
    /// The names of fields, such as `unit-price` for the column `unit_price`.
    names: BTreeMap<i32, BTreeSet<String>>,
    /// The columns that could not get the name of the field for which they were created. Their own names
    /// belong to no field: `id_2`, the second column of `id`, is not that of a field `id_2`.
    renamed: BTreeSet<i32>,
    /// The tags of Protobuf's fields.
    tags: BTreeMap<i32, BTreeSet<String>>,
    /// `true` once a record was decoded with a schema. From then on, one without a schema is an error.
    pub has_schemas: bool,
}

impl Origins {
    fn size(&self) -> usize {
        self.names.values().chain(self.tags.values()).flatten().map(String::len).sum()
    }

    fn has_own_name(&self, column: &Column, name: &str) -> bool {
        column.name == name && !self.renamed.contains(&column.id)
    }

    fn has_name(&self, column: &Column, name: &str) -> bool {
        self.names.get(&column.id).is_some_and(|names| names.contains(name))
    }

    fn has_tag(&self, column: &Column, tag: &str) -> bool {
        self.tags.get(&column.id).is_some_and(|tags| tags.contains(tag))
    }

    fn record(&mut self, column: &Column, field: &Field) {
        if !self.has_own_name(column, &field.name) {
            self.names.entry(column.id).or_default().insert(field.name.clone());
        }
        if let Some(tag) = &field.tag {
            self.tags.entry(column.id).or_default().insert(tag.clone());
        }
    }
}

/// A table's columns, with the changes that the next commit will make.
#[derive(Clone, Debug, Default)]
pub(crate) struct Evolution {
    pub schema: Schema,
    pub origins: Origins,
    /// The highest id that the table has ever used.
    pub last_column_id: i32,
    /// Number of columns that were added or widened since the table was loaded.
    pub change_count: usize,
    /// `true` if no column may be added or widened.
    pub is_frozen: bool,
}

/// The column of one field.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Assignment {
    /// The index of the column in its struct.
    pub index: usize,
    /// The assignments of the fields of a struct, which may be within lists and maps.
    pub fields: Vec<Self>,
}

/// The error for a schema that the table has no room for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum TooWide {
    #[error(
        "with its fields, the table would have more than {COLUMN_COUNT_MAX} columns: drop some with an engine"
    )]
    Columns,
    #[error(
        "with its fields, the table would have more than {NAMES_SIZE_MAX} bytes of names: drop some columns"
    )]
    Names,
    #[error(
        "the table's schema has too many versions to change again: remove the unused ones with an engine"
    )]
    Versions,
}

/// The evidence that a column belongs to a field, from the strongest.
#[derive(Clone, Copy)]
enum Evidence {
    Tag,
    ColumnName,
    RecordedName,
    Alias,
}

impl Evolution {
    /// Returns the column of each field, and adds or widens columns for that. After an error nothing has
    /// changed.
    pub fn assign(&mut self, fields: &[Field]) -> Result<Vec<Assignment>, TooWide> {
        let mut next = self.clone();
        let mut columns = std::mem::take(&mut next.schema.columns);
        let assignments = next.assign_fields(&mut columns, fields, &RESERVED_NAMES);
        next.schema.columns = columns;

        // Another engine may have added columns beyond the limit, which must not reject the known schemas.
        let before = Extent::of(&self.schema);
        let after = Extent::of(&next.schema);
        if after.column_count > COLUMN_COUNT_MAX.max(before.column_count) {
            return Err(TooWide::Columns);
        }
        if after.paths_size > NAMES_SIZE_MAX.max(before.paths_size)
            || next.origins.size() > NAMES_SIZE_MAX.max(self.origins.size())
        {
            return Err(TooWide::Names);
        }
        if self.is_frozen && next.change_count > self.change_count {
            return Err(TooWide::Versions);
        }

        *self = next;
        Ok(assignments)
    }

    /// Returns `true` if the fields of each schema keep their columns when the later schemas are assigned.
    ///
    /// For example, a field `b` with the alias `a` goes to the column `a`. If the next schema has both `a`
    /// and `b`, it adds a column `b`, which that field then prefers.
    pub fn keeps_assignments(&self, schemas: impl Iterator<Item = Vec<Field>> + Clone) -> bool {
        let mut trial = self.clone();
        let in_turn: Vec<_> = schemas.clone().map(|fields| trial.assign(&fields)).collect();
        schemas.zip(in_turn).all(|(fields, assignments)| trial.assign(&fields) == assignments)
    }

    fn assign_fields(
        &mut self,
        columns: &mut Vec<Column>,
        fields: &[Field],
        reserved: &[&str],
    ) -> Vec<Assignment> {
        let matches = self.match_fields(columns, fields);
        let mut taken_names = BTreeSet::new();
        taken_names.extend(reserved.iter().map(|name| (*name).to_owned()));
        taken_names.extend(columns.iter().map(|column| column.name.to_lowercase()));

        let mut assignments = Vec::new();
        for (field, matched) in fields.iter().zip(matches) {
            let index = matched.unwrap_or_else(|| {
                let name = take_name(&field.name, &mut taken_names);
                let column = self.new_column(name, &field.field_type);
                if column.name != field.name {
                    self.origins.renamed.insert(column.id);
                }
                columns.push(column);
                columns.len() - 1
            });

            self.origins.record(&columns[index], field);
            let fields = self.widen(&mut columns[index], &field.field_type);
            assignments.push(Assignment { index, fields });
        }
        assignments
    }

    /// Returns the index of each field's column, if it has one. No two fields get the same.
    ///
    /// All fields use their strongest evidence before any uses a weaker one. For example, if Protobuf's field
    /// 2 was renamed from `a` to `b`, and a new field 3 is named `a`, then field 2 keeps the column `a`.
    fn match_fields(&self, columns: &[Column], fields: &[Field]) -> Vec<Option<usize>> {
        let mut matches = vec![None; fields.len()];
        let mut is_claimed = vec![false; columns.len()];

        for evidence in [Evidence::Tag, Evidence::ColumnName, Evidence::RecordedName, Evidence::Alias] {
            for (field, matched) in fields.iter().zip(&mut matches).filter(|(_, matched)| matched.is_none()) {
                *matched = (0..columns.len()).find(|&index| {
                    let column = &columns[index];
                    !is_claimed[index]
                        && self.belongs(column, field, evidence)
                        && fits(column, &field.field_type)
                });
                if let Some(index) = *matched {
                    is_claimed[index] = true;
                }
            }
        }
        matches
    }

    fn belongs(&self, column: &Column, field: &Field, evidence: Evidence) -> bool {
        match evidence {
            Evidence::Tag => field.tag.as_ref().is_some_and(|tag| self.origins.has_tag(column, tag)),
            Evidence::ColumnName => self.origins.has_own_name(column, &field.name),
            Evidence::RecordedName => self.origins.has_name(column, &field.name),
            Evidence::Alias => field.aliases.iter().any(|alias| {
                self.origins.has_own_name(column, alias) || self.origins.has_name(column, alias)
            }),
        }
    }

    /// Creates a column for `field_type`. Its structs get their fields from [`Self::widen`].
    fn new_column(&mut self, name: String, field_type: &Type) -> Column {
        self.change_count += 1;
        self.last_column_id = self.last_column_id.saturating_add(1);
        let id = self.last_column_id;

        let column_type = match field_type {
            Type::Primitive(primitive) => ColumnType::Primitive(*primitive),
            Type::Struct(_) => ColumnType::Struct(Vec::new()),
            Type::List(element) => ColumnType::List(Box::new(self.new_column("element".to_owned(), element))),
            Type::Map(key, value) => ColumnType::Map(
                Box::new(self.new_column("key".to_owned(), &Type::Primitive(*key))),
                Box::new(self.new_column("value".to_owned(), value)),
            ),
        };
        Column::new(id, name, column_type)
    }

    /// Makes a column that [`fits`] hold all values of `field_type`, and returns the columns of its fields.
    fn widen(&mut self, column: &mut Column, field_type: &Type) -> Vec<Assignment> {
        match (&mut column.column_type, field_type) {
            (ColumnType::Primitive(own), Type::Primitive(other)) => {
                let common = common_type(*own, *other).expect("the column fits");
                self.change_count += usize::from(common != *own);
                *own = common;
                Vec::new()
            }
            (ColumnType::Struct(columns), Type::Struct(fields)) => self.assign_fields(columns, fields, &[]),
            (ColumnType::List(own), Type::List(other)) | (ColumnType::Map(_, own), Type::Map(_, other)) => {
                self.widen(own, other)
            }
            _ => unreachable!("the column fits"),
        }
    }
}

/// Returns `true` if Iceberg allows the changes after which `column` holds the values of `field_type`.
fn fits(column: &Column, field_type: &Type) -> bool {
    match (&column.column_type, field_type) {
        (ColumnType::Primitive(own), Type::Primitive(other)) => common_type(*own, *other).is_some(),
        (ColumnType::Struct(_), Type::Struct(_)) => true,
        (ColumnType::List(own), Type::List(other)) => fits(own, other),
        (ColumnType::Map(own_key, own), Type::Map(other_key, other)) => {
            matches!(own_key.column_type, ColumnType::Primitive(key) if key == *other_key) && fits(own, other)
        }
        _ => false,
    }
}

/// Returns the one of two types to which the other can be promoted. Source: the specification's "Schema
/// Evolution".
fn common_type(first: Primitive, second: Primitive) -> Option<Primitive> {
    use Primitive::{Decimal, Double, Float, Int, Long};

    match (first, second) {
        (Int, Long) | (Long, Int) => Some(Long),
        (Float, Double) | (Double, Float) => Some(Double),
        (Decimal { precision, scale }, Decimal { precision: other_precision, scale: other_scale }) => {
            (scale == other_scale).then(|| Decimal { precision: precision.max(other_precision), scale })
        }
        _ => (first == second).then_some(first),
    }
}

/// Returns a name for a new column, and adds it to `taken_names`, which are in lowercase.
///
/// Most engines ignore the case of names, and Iceberg's Java library takes a dot for the path to a field.
fn take_name(field_name: &str, taken_names: &mut BTreeSet<String>) -> String {
    let characters = field_name.chars().take(NAME_LENGTH_MAX);
    let mut base: String =
        characters.map(|character| if character.is_alphanumeric() { character } else { '_' }).collect();
    if base.is_empty() {
        base.push('_');
    }

    let mut name = base.clone();
    for suffix in 2.. {
        if taken_names.insert(name.to_lowercase()) {
            break;
        }
        name = format!("{base}_{suffix}");
    }
    name
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Assigns fields such as `name:int`, `name:int#tag` or `name:int~alias`, and describes their columns.
    fn assign(evolution: &mut Evolution, fields: &str) -> String {
        let parse = |text: &str| {
            let (text, tag) =
                text.split_once('#').map_or((text, None), |(text, tag)| (text, Some(tag.to_owned())));
            let mut parts = text.split('~');
            let (name, type_name) = parts.next().unwrap().split_once(':').unwrap();
            let primitive = crate::columns::parse_primitive(type_name).unwrap();
            Field { tag, aliases: parts.map(str::to_owned).collect(), ..Field::new(name, primitive) }
        };
        let fields: Vec<_> = fields.split(' ').map(parse).collect();

        let assignments = evolution.assign(&fields).unwrap();
        let columns = assignments.iter().map(|assignment| &evolution.schema.columns[assignment.index]);
        let describe =
            |column: &Column| format!("{}:{}", column.name, crate::columns::type_json(&column.column_type));
        columns.map(describe).collect::<Vec<_>>().join(" ").replace('"', "")
    }

    fn check(versions: &[(&str, &str)]) {
        let mut evolution = Evolution::default();
        for (fields, expected) in versions {
            assert_eq!(assign(&mut evolution, fields), *expected);

            let change_count = evolution.change_count;
            assert_eq!(assign(&mut evolution, fields), *expected);
            assert_eq!(evolution.change_count, change_count);
        }
    }

    #[test]
    fn number_is_widened_and_another_type_gets_its_own_column() {
        check(&[("a:int", "a:int"), ("a:long", "a:long"), ("a:string", "a_2:string"), ("a:int", "a:long")]);
        check(&[
            ("a:decimal(4,2)", "a:decimal(4, 2)"),
            ("a:decimal(9,2)", "a:decimal(9, 2)"),
            ("a:decimal(9,3)", "a_2:decimal(9, 3)"),
        ]);
    }

    #[test]
    fn names_that_an_engine_would_confuse_get_suffixes() {
        check(&[(
            "id:int ID:int a.b:int a-b:int _file:int",
            "id:int ID_2:int a_b:int a_b_2:int _file_2:int",
        )]);
    }

    #[test]
    fn field_does_not_take_the_column_that_got_its_name_for_another_field() {
        check(&[("a-b:int a_b:int", "a_b:int a_b_2:int")]);
        check(&[("id:int", "id:int"), ("id:string", "id_2:string"), ("id_2:string", "id_2_2:string")]);
    }

    #[test]
    fn renamed_field_keeps_its_column() {
        check(&[("a:int#2", "a:int"), ("a:int#3 b:int#2", "a_2:int a:int")]);
        check(&[("a:int", "a:int"), ("b:int~a", "a:int"), ("b:int", "a:int")]);
    }

    #[test]
    fn schema_beyond_the_limit_changes_nothing() {
        let fields: Vec<_> =
            (0..=COLUMN_COUNT_MAX).map(|index| Field::new(format!("f{index}"), Primitive::Int)).collect();
        let mut evolution = Evolution::default();

        assert_eq!(evolution.assign(&fields).err(), Some(TooWide::Columns));
        assert_eq!(evolution.last_column_id, 0);
    }
}
