//! The groups that a new schema may have: those with a text that both Wire and `protoc` read.
//!
//! Wire reads a `group` only if it has nothing but fields, and gives it no position. So a descriptor's other
//! groups are written out as messages, with an option that `protoc` accepts only in an edition, and Wire
//! cannot read an edition. A stored schema may have any group.

use prost_reflect::prost_types::field_descriptor_proto::Type;
use prost_reflect::prost_types::{DescriptorProto, FieldDescriptorProto};

use super::definition::{
    Definition, camel_case, for_each_scope, has_only_fields, is_group_of, is_map_entry, qualify, type_name,
};
use crate::schema::Fault;

/// Checks a file that is [arranged](Definition::arranged) as it is printed.
///
/// Errors: Wire or `protoc` would refuse the text of a group.
pub(super) fn check_portable(definition: &Definition) -> Result<(), Fault> {
    let mut result = Ok(());

    for_each_scope(&mut definition.file.clone(), &mut |scope_name, scope| {
        let groups = scope.field.iter().chain(&scope.extension).filter(|field| field.r#type() == Type::Group);
        for field in groups {
            if let Some(remedy) = remedy_for(definition, scope_name, scope, field) {
                result = Err(Fault::new(format!(
                    "the group `{}` has no .proto text that both Java's clients and protoc read: {remedy}, or \
                     set validateNewSchemas to false in the subject's config to register it regardless",
                    qualify(scope_name, field.name())
                )));
            }
        }
    });
    result
}

/// Returns the change that `field`, a group in `scope`, needs for such a text, or `None` if it has one.
fn remedy_for(
    definition: &Definition,
    scope_name: &str,
    scope: &DescriptorProto,
    field: &FieldDescriptorProto,
) -> Option<&'static str> {
    // Only a `group` with the same name in the same scope can declare the field's type.
    let is_type_of_field = |nested: &&DescriptorProto| {
        let nested_name = type_name(definition.file.package(), &qualify(scope_name, nested.name()));
        field.type_name() == nested_name && is_group_of(field, nested)
    };
    let Some(group) = scope.nested_type.iter().find(is_type_of_field) else {
        return Some("remove `message_encoding = DELIMITED`");
    };
    let group_name = qualify(scope_name, group.name());

    let has_options = !definition.options.of(&group_name).is_empty()
        || !definition.options.of(&qualify(scope_name, field.name())).is_empty()
        || field.json_name() != camel_case(field.name());
    if has_options {
        return Some("remove its options");
    }

    // A `map<>` is a field for Wire, but only a group that a text declares is printed with one.
    let is_implicit = definition.implicit.contains(&group_name);
    let mut content = group.clone();
    if is_implicit {
        content.nested_type.retain(|nested| {
            !is_map_entry(nested) || !definition.implicit.contains(&qualify(&group_name, nested.name()))
        });
    }
    if !has_only_fields(&content) {
        return Some("declare only plain fields within it");
    }

    // A group with only fields is written out if a message follows it, so that this message keeps its
    // position.
    if is_implicit { None } else { Some("declare the messages of its scope before it") }
}
