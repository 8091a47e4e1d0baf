//! The translation of a schema's documents into a [`Graph`].
//!
//! Like Confluent's parsers, this checks only the JSON type of the keywords that it uses. The meta-schemas
//! also forbid harmless faults that generators produce, such as a value that occurs twice in `enum`.

use std::collections::{BTreeMap, BTreeSet};
use std::ptr;
use std::rc::Rc;

use ottla_protocol::collect::CollectTree;

use super::graph::{ANYTHING, Bound, Conditional, Counts, Graph, NOTHING, Node, NodeId, Types, Union};
use super::pattern::Pattern;
use super::resources::{Draft, Resources};
use super::site::{Scope, Site};
use super::value::Json;
use crate::schema::fault::shortened;
use crate::schema::{Fault, NESTING_MAX};

/// Maximum number of schemas, including nested ones.
const NODE_COUNT_MAX: usize = 10_000;

/// Returns the graph of `root`, which is a schema of `draft`.
///
/// Errors: a keyword has the wrong type, a reference has no target, or the schema exceeds a limit.
pub(super) fn compile(root: &Json, imports: &[(&str, Json)], draft: Draft) -> Result<Graph, Fault> {
    // The first two nodes are `ANYTHING` and `NOTHING`.
    let mut compiler = Compiler {
        resources: Resources::new(root, imports, draft),
        nodes: vec![Node::default(), Node { types: Types::NONE, ..Node::default() }],
        ids: BTreeMap::new(),
        pending: Vec::new(),
        patterns: BTreeMap::new(),
    };
    let root_id = compiler.enqueue(Site {
        value: root,
        resource: Resources::ROOT,
        draft,
        scope: Rc::default(),
        path: "#".to_owned(),
        depth: 0,
    })?;

    // A node is filled after it has got its id, so references can form cycles, and nothing recurses.
    while let Some((id, site)) = compiler.pending.pop() {
        compiler.nodes[id] = compiler.read_node(&site)?;
    }

    let mut nodes = compiler.nodes;
    nodes.shrink_to_fit();
    Ok(Graph { nodes, root: root_id, draft })
}

struct Compiler<'a> {
    resources: Resources<'a>,
    nodes: Vec<Node>,
    /// The node of each schema, by its address. A schema has one node for each scope in which it is reached,
    /// so that a dynamic reference has a fixed target.
    ids: BTreeMap<(*const Json, Scope<'a>), NodeId>,
    /// The nodes whose keywords are still to be read.
    pending: Vec<(NodeId, Site<'a>)>,
    patterns: BTreeMap<&'a str, Rc<Pattern>>,
}

impl<'a> Compiler<'a> {
    /// Returns the node of a schema, which may not be filled yet.
    fn enqueue(&mut self, mut site: Site<'a>) -> Result<NodeId, Fault> {
        match site.value {
            Json::Bool(false) => return Ok(NOTHING),
            Json::Bool(true) => return Ok(ANYTHING),
            Json::Object(keywords) if keywords.is_empty() => return Ok(ANYTHING),
            Json::Object(_) => {}
            _ => return Err(site.invalid("a schema, which is an object or a boolean")),
        }
        if site.depth > NESTING_MAX {
            return Err(Fault::limit(format!("schemas may be nested {NESTING_MAX} levels deep")));
        }

        // A schema with an id starts another resource. Its dynamic anchors join the scope, unless an outer
        // resource has already defined them.
        site.resource = self.resources.owner(site.value).unwrap_or(site.resource);
        let resource = self.resources.get(site.resource);
        site.draft = resource.draft;
        for anchor in resource.dynamic_anchors.keys() {
            if !site.scope.contains_key(anchor) {
                Rc::make_mut(&mut site.scope).insert(anchor, site.resource);
            }
        }

        let key = (ptr::from_ref(site.value), Rc::clone(&site.scope));
        if let Some(id) = self.ids.get(&key) {
            return Ok(*id);
        }

        let id = self.add(Node::default())?;
        self.ids.insert(key, id);
        self.pending.push((id, site));
        Ok(id)
    }

    fn add(&mut self, node: Node) -> Result<NodeId, Fault> {
        if self.nodes.len() > NOTHING + NODE_COUNT_MAX {
            return Err(Fault::limit(format!("a schema may contain {NODE_COUNT_MAX} schemas")));
        }

        self.nodes.push(node);
        Ok(self.nodes.len() - 1)
    }

    fn read_node(&mut self, site: &Site<'a>) -> Result<Node, Fault> {
        let mut node = Node { has_default: site.value.get("default").is_some(), ..Node::default() };

        // Up to draft 7, a reference replaces the keywords beside it.
        self.read_references(site, &mut node)?;
        if site.draft <= Draft::V7 && !node.all_of.is_empty() {
            return Ok(node);
        }

        node.types = read_types(site)?;
        node.values = read_values(site)?;

        node.minimum = read_bound(site, "minimum", "exclusiveMinimum", Bound::is_minimum_of)?;
        node.maximum = read_bound(site, "maximum", "exclusiveMaximum", Bound::is_maximum_of)?;
        node.multiple_of = site.read("multipleOf", Site::number)?;

        node.length = read_counts(site, "minLength", "maxLength")?;
        node.pattern = site.read("pattern", Site::string)?.map(|text| self.pattern(text));
        node.format = site.read("format", Site::string)?.map(str::to_owned);

        self.read_array_keywords(site, &mut node)?;
        self.read_object_keywords(site, &mut node)?;
        self.read_combinations(site, &mut node)?;
        Ok(node)
    }

    /// Adds the targets of the references of `site` to the node's `all_of`.
    fn read_references(&mut self, site: &Site<'a>, node: &mut Node) -> Result<(), Fault> {
        for keyword in ["$ref", "$dynamicRef", "$recursiveRef"] {
            let Some(reference) = site.read(keyword, Site::string)? else { continue };
            let Some(mut target) = self.resources.resolve(reference, site.value, site.resource) else {
                node.all_of.push(self.add(meta_schema(reference)?)?);
                continue;
            };
            if keyword != "$ref" {
                target = self.overriding_target(reference, target, &site.scope).unwrap_or(target);
            }

            let path = shortened(reference.to_owned());
            node.all_of.push(self.enqueue(Site { value: target, path, depth: 0, ..site.clone() })?);
        }
        Ok(())
    }

    /// Returns the schema that replaces the `target` of a dynamic reference, if that is a dynamic anchor.
    ///
    /// Source: JSON Schema Core 2020-12, section 8.2.3.2.
    fn overriding_target(&self, reference: &str, target: &Json, scope: &Scope<'a>) -> Option<&'a Json> {
        let (_, anchor) = reference.split_once('#')?;
        let defined_in = |resource| self.resources.get(resource).dynamic_anchors.get(anchor).copied();

        let is_dynamic = ptr::eq(defined_in(self.resources.owner(target)?)?, target);
        if is_dynamic { defined_in(*scope.get(anchor)?) } else { None }
    }

    fn read_array_keywords(&mut self, site: &Site<'a>, node: &mut Node) -> Result<(), Fault> {
        node.item_count = read_counts(site, "minItems", "maxItems")?;
        node.has_unique_items = site.read("uniqueItems", Site::boolean)?.unwrap_or(false);
        node.unevaluated_items = self.child(site, "unevaluatedItems")?;

        // Before draft 2020-12, a tuple is a list under `items`.
        let is_old_tuple = matches!(site.value.get("items"), Some(Json::Array(_)));
        let [prefix, rest] =
            if is_old_tuple { ["items", "additionalItems"] } else { ["prefixItems", "items"] };
        node.prefix_items = self.children(site, prefix)?.unwrap_or_default();
        node.items = self.child(site, rest)?;

        if let Some(contained) = self.child(site, "contains")? {
            let min = site.read("minContains", Site::count)?.unwrap_or(1);
            let max = site.read("maxContains", Site::count)?.unwrap_or(usize::MAX);
            node.contains = Some((contained, Counts { min, max }));
        }
        Ok(())
    }

    fn read_object_keywords(&mut self, site: &Site<'a>, node: &mut Node) -> Result<(), Fault> {
        node.property_count = read_counts(site, "minProperties", "maxProperties")?;
        node.required = site.read("required", Site::names)?.unwrap_or_default();
        node.additional_properties = self.child(site, "additionalProperties")?;
        node.property_names = self.child(site, "propertyNames")?;
        node.unevaluated_properties = self.child(site, "unevaluatedProperties")?;

        for (name, schema) in site.members_of("properties")? {
            node.properties.insert(name.to_owned(), self.enqueue(schema)?);
        }
        for (text, schema) in site.members_of("patternProperties")? {
            node.pattern_properties.push((self.pattern(text), self.enqueue(schema)?));
        }

        // A list of names becomes a node that requires them, so that all dependencies are schemas.
        for keyword in ["dependencies", "dependentRequired", "dependentSchemas"] {
            for (name, dependency) in site.members_of(keyword)? {
                let id = match dependency.value {
                    Json::Array(_) => self.add(Node { required: dependency.names()?, ..Node::default() })?,
                    _ => self.enqueue(dependency)?,
                };
                node.dependencies.push((name.to_owned(), id));
            }
        }
        Ok(())
    }

    fn read_combinations(&mut self, site: &Site<'a>, node: &mut Node) -> Result<(), Fault> {
        node.all_of.extend(self.children(site, "allOf")?.unwrap_or_default());
        node.not = self.child(site, "not")?;

        for keyword in ["anyOf", "oneOf"] {
            if let Some(branches) = self.children(site, keyword)? {
                node.unions.push(Union { branches, is_exclusive: keyword == "oneOf" });
            }
        }

        if let Some(condition) = self.child(site, "if")? {
            let then = self.child(site, "then")?.unwrap_or(ANYTHING);
            let otherwise = self.child(site, "else")?.unwrap_or(ANYTHING);
            node.conditional = Some(Conditional { condition, then, otherwise });
        }
        Ok(())
    }

    fn child(&mut self, site: &Site<'a>, keyword: &str) -> Result<Option<NodeId>, Fault> {
        site.keyword(keyword).map(|schema| self.enqueue(schema)).transpose()
    }

    fn children(&mut self, site: &Site<'a>, keyword: &str) -> Result<Option<Vec<NodeId>>, Fault> {
        let Some(schemas) = site.read(keyword, Site::items)? else { return Ok(None) };
        schemas.into_iter().map(|schema| self.enqueue(schema)).collect::<Result<_, _>>().map(Some)
    }

    /// Returns a shared pattern, so that it is compiled once however many properties use it.
    fn pattern(&mut self, text: &'a str) -> Rc<Pattern> {
        Rc::clone(self.patterns.entry(text).or_insert_with(|| Rc::new(Pattern::new(text))))
    }
}

/// Returns the node for a reference that has no target in the documents.
///
/// Errors: it does not name a meta-schema, which every validator has built in.
fn meta_schema(reference: &str) -> Result<Node, Fault> {
    let location =
        reference.trim_start_matches("http://").trim_start_matches("https://").trim_end_matches('#');
    if !location.starts_with("json-schema.org/draft") && !location.starts_with("json-schema.org/schema") {
        return Err(Fault::new(format!(
            "the $ref `{reference}` is neither in the schema nor in a reference"
        )));
    }

    let is_whole = !location.contains('#');
    Ok(Node {
        types: if is_whole { Types::OBJECT.union(Types::BOOLEAN) } else { Types::ALL },
        meta_schema: Some(location.to_owned()),
        // The meta-schema may evaluate any property.
        additional_properties: Some(ANYTHING),
        ..Node::default()
    })
}

fn read_types(site: &Site<'_>) -> Result<Types, Fault> {
    let Some(declared) = site.keyword("type") else { return Ok(Types::ALL) };
    let names = if matches!(declared.value, Json::Array(_)) { declared.items()? } else { vec![declared] };

    let mut types = Types::NONE;
    for name in names {
        let unknown = || name.invalid("array, boolean, integer, null, number, object or string");
        types = types.union(Types::named(name.string()?).ok_or_else(unknown)?);
    }
    Ok(types)
}

/// Returns the values that both `enum` and `const` allow, or `None` if the schema has neither.
fn read_values(site: &Site<'_>) -> Result<Option<BTreeSet<Json>>, Fault> {
    let listed = site.read("enum", Site::array)?;
    let allowed = match site.keyword("const") {
        Some(constant) if listed.is_some_and(|values| !values.contains(constant.value)) => Some(&[][..]),
        Some(constant) => Some(std::slice::from_ref(constant.value)),
        None => listed,
    };
    Ok(allowed.map(|values| values.iter().cloned().collect_set()))
}

/// Returns the stricter of an inclusive and an exclusive bound.
fn read_bound(
    site: &Site<'_>,
    keyword: &str,
    exclusive_keyword: &str,
    is_looser: fn(&Bound, &Bound) -> bool,
) -> Result<Option<Bound>, Fault> {
    let limit = site.read(keyword, Site::number)?;

    // Draft 4 has a flag where the later drafts have a number.
    if let (Draft::V4, Some(&Json::Bool(is_exclusive))) = (site.draft, site.value.get(exclusive_keyword)) {
        return Ok(limit.map(|limit| Bound { limit, is_exclusive }));
    }

    let inclusive = limit.map(|limit| Bound { limit, is_exclusive: false });
    let exclusive =
        site.read(exclusive_keyword, Site::number)?.map(|limit| Bound { limit, is_exclusive: true });
    Ok(match (inclusive, exclusive) {
        (Some(inclusive), Some(exclusive)) if is_looser(&inclusive, &exclusive) => Some(exclusive),
        (inclusive, exclusive) => inclusive.or(exclusive),
    })
}

fn read_counts(site: &Site<'_>, min_keyword: &str, max_keyword: &str) -> Result<Counts, Fault> {
    let min = site.read(min_keyword, Site::count)?.unwrap_or(0);
    let max = site.read(max_keyword, Site::count)?.unwrap_or(usize::MAX);
    Ok(Counts { min, max })
}
