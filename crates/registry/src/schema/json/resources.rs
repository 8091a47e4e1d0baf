//! The targets of references, within a schema and its imports. Nothing is fetched.
//!
//! A reference means what the specification says. If that finds nothing, it means what it does in everit, the
//! library of Confluent's registry.

use std::collections::{BTreeMap, VecDeque};
use std::ptr;

use percent_encoding::percent_decode_str;
use url::Url;

use super::value::Json;

/// The base URL of a schema without an id.
const ROOT_URL: &str = "ottla://registry/schema";
/// The name under which `$recursiveAnchor` is a dynamic anchor. It is the fragment of `"$recursiveRef": "#"`.
const RECURSIVE_ANCHOR: &str = "";
/// The keywords whose value is a schema or a list of schemas.
const APPLICATORS: &[&str] = &[
    "additionalItems",
    "additionalProperties",
    "allOf",
    "anyOf",
    "contains",
    "else",
    "if",
    "items",
    "not",
    "oneOf",
    "prefixItems",
    "propertyNames",
    "then",
    "unevaluatedItems",
    "unevaluatedProperties",
];

/// A version of JSON Schema, in the order in which keywords were added.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Draft {
    V4,
    V6,
    V7,
    /// The keywords of both draft 7 and the later ones, for a schema that does not declare its draft.
    Mixed,
    /// The drafts 2019-09 and 2020-12, which Confluent's clients do not distinguish.
    V2020,
}

impl Draft {
    /// Returns the draft that `$schema` names.
    pub fn declared_by(schema: &Json) -> Option<Self> {
        let drafts = [
            ("draft-04", Self::V4),
            ("json-schema.org/schema", Self::V4),
            ("draft-06", Self::V6),
            ("draft-07", Self::V7),
            ("2019-09", Self::V2020),
            ("2020-12", Self::V2020),
        ];
        let url = schema.get_str("$schema")?;
        drafts.into_iter().find(|(name, _)| url.contains(name)).map(|(_, draft)| draft)
    }
}

/// The index of a resource in [`Resources`].
pub(super) type ResourceId = usize;

/// A document, or a schema within one that has a URL of its own.
pub(super) struct Resource<'a> {
    pub draft: Draft,
    pub dynamic_anchors: BTreeMap<&'a str, &'a Json>,
    anchors: BTreeMap<&'a str, &'a Json>,
    root: &'a Json,
    url: Url,
    /// The resource of the whole document.
    document: ResourceId,
}

#[derive(Default)]
pub(super) struct Resources<'a> {
    all: Vec<Resource<'a>>,
    /// The resources by URL, and by their id or import name as it was written.
    by_name: BTreeMap<String, ResourceId>,
    /// The innermost resource of each schema, by the schema's address.
    owners: BTreeMap<*const Json, ResourceId>,
    /// The resource around each nested schema that has an id, by the schema's address.
    parents: BTreeMap<*const Json, ResourceId>,
    /// The values of unknown keywords that are still to be indexed, with the resource around each.
    deferred: VecDeque<(&'a Json, ResourceId)>,
}

impl<'a> Resources<'a> {
    /// The resource of the root document.
    pub const ROOT: ResourceId = 0;

    /// Indexes a schema of `draft`, which is also the draft of each import that declares none.
    pub fn new(root: &'a Json, imports: &'a [(&str, Json)], draft: Draft) -> Self {
        let root_url = Url::parse(ROOT_URL).expect("the URL is valid");
        let mut resources = Self::default();
        resources.add(root, ROOT_URL, &root_url, draft, Self::ROOT);
        resources.index(root, Self::ROOT);

        // The name of an import is relative to the id of the root, if that has one.
        let base = resources.get(resources.owner(root).unwrap_or(Self::ROOT)).url.clone();
        for (name, document) in imports {
            let id = resources.all.len();
            let own_draft = Draft::declared_by(document).unwrap_or(draft);
            resources.add(document, name.trim_end_matches('#'), &base, own_draft, id);
            resources.index(document, id);
        }

        // The first use of an id wins, and one within an unknown keyword must not hide that of a schema.
        while let Some((value, parent)) = resources.deferred.pop_front() {
            resources.index(value, parent);
        }
        resources
    }

    pub fn get(&self, id: ResourceId) -> &Resource<'a> {
        &self.all[id]
    }

    pub fn owner(&self, schema: &Json) -> Option<ResourceId> {
        self.owners.get(&ptr::from_ref(schema)).copied()
    }

    /// Returns the target of a reference in `schema`, which belongs to the resource `from`.
    pub fn resolve(&self, reference: &str, schema: &Json, from: ResourceId) -> Option<&'a Json> {
        // Up to draft 7, an id beside a reference does not change the base URL.
        if self.get(from).draft <= Draft::V7
            && let Some(parent) = self.parents.get(&ptr::from_ref(schema))
            && let Some(target) = self.resolve_in(reference, *parent)
        {
            return Some(target);
        }
        self.resolve_in(reference, from)
    }

    /// Returns the target of a reference whose base URL is that of the resource `from`.
    fn resolve_in(&self, reference: &str, from: ResourceId) -> Option<&'a Json> {
        let (name, fragment) = reference.split_once('#').unwrap_or((reference, ""));
        let origin = self.get(from);

        // Generators give nested schemas an id, and still refer to the document's definitions.
        if name.is_empty() {
            return self.find(from, fragment).or_else(|| self.find(origin.document, fragment));
        }

        let url = join(&origin.url, name);
        let names = url.iter().map(Url::as_str).chain([name, name.trim_start_matches("./")]);
        names.filter_map(|name| self.by_name.get(name)).find_map(|id| self.find(*id, fragment))
    }

    /// Returns the schema that `fragment` names within the resource `id`, as a JSON pointer or as an anchor.
    fn find(&self, id: ResourceId, fragment: &str) -> Option<&'a Json> {
        // The anchors of a document with an id belong to the resource of that id.
        let root = self.get(id).root;
        let anchors = &self.get(self.owner(root).unwrap_or(id)).anchors;
        if let Some(target) = follow_pointer(root, fragment).or_else(|| anchors.get(fragment).copied()) {
            return Some(target);
        }

        // Java drops a final slash, and decodes a plus as a space. Confluent also looks for `$defs` in
        // `definitions`.
        let pointer = fragment.trim_end_matches('/').replace('+', " ");
        follow_pointer(root, &pointer)
            .or_else(|| follow_pointer(root.get("definitions")?, pointer.strip_prefix("/$defs")?))
    }

    /// Adds a resource under its URL and under `name` as it was written. An earlier resource keeps its names.
    fn add(
        &mut self,
        root: &'a Json,
        name: &str,
        base: &Url,
        draft: Draft,
        document: ResourceId,
    ) -> ResourceId {
        let id = self.all.len();
        let url = join(base, name).unwrap_or_else(|| base.clone());
        self.by_name.entry(url.to_string()).or_insert(id);
        self.by_name.entry(name.to_owned()).or_insert(id);

        self.all.push(Resource {
            draft,
            dynamic_anchors: BTreeMap::new(),
            anchors: BTreeMap::new(),
            root,
            url,
            document,
        });
        id
    }

    /// Indexes the schemas in `value`. Unknown keywords, such as OpenAPI's `components`, may hold schemas
    /// too.
    fn index(&mut self, value: &'a Json, parent: ResourceId) {
        if let Json::Array(items) = value {
            for item in items {
                self.index(item, parent);
            }
        }

        let Json::Object(keywords) = value else { return };
        let owner = self.index_names(value, parent);
        self.owners.insert(value, owner);
        if owner != parent && !ptr::eq(self.get(parent).root, value) {
            self.parents.insert(value, parent);
        }

        for (keyword, nested) in keywords {
            match (keyword.as_str(), nested) {
                // These hold data, in which a member such as `$id` has no meaning.
                ("const" | "default" | "enum" | "examples", _) => {}
                (
                    "$defs" | "definitions" | "dependencies" | "dependentSchemas" | "patternProperties"
                    | "properties",
                    Json::Object(named),
                ) => named.values().for_each(|schema| self.index(schema, owner)),
                (known, _) if APPLICATORS.contains(&known) => self.index(nested, owner),
                _ => self.deferred.push_back((nested, owner)),
            }
        }
    }

    /// Records the id and the anchors of a schema, and returns its resource.
    fn index_names(&mut self, schema: &'a Json, parent: ResourceId) -> ResourceId {
        // Draft 4 names the keyword `id`. The fragment of an id is an anchor.
        let outer = self.get(parent);
        let old_id =
            if matches!(outer.draft, Draft::V4 | Draft::Mixed) { schema.get_str("id") } else { None };
        let id = old_id.or_else(|| schema.get_str("$id")).unwrap_or_default();
        let (name, fragment) = id.split_once('#').unwrap_or((id, ""));

        // An id with another URL starts a new resource.
        let is_outer = name.is_empty() || name == outer.url.as_str();
        let owner = if is_outer {
            parent
        } else {
            self.add(schema, name, &outer.url.clone(), outer.draft, outer.document)
        };

        let resource = &mut self.all[owner];
        let dynamic_anchor = schema.get_str("$dynamicAnchor");
        for anchor in [Some(fragment), schema.get_str("$anchor"), dynamic_anchor].into_iter().flatten() {
            resource.anchors.entry(anchor).or_insert(schema);
        }

        if let Some(anchor) = dynamic_anchor {
            resource.dynamic_anchors.entry(anchor).or_insert(schema);
        }
        if schema.get("$recursiveAnchor") == Some(&Json::Bool(true)) {
            resource.dynamic_anchors.entry(RECURSIVE_ANCHOR).or_insert(schema);
        }
        owner
    }
}

/// Resolves a relative name. A base such as `urn:shop:order` has no path, so the default one replaces it.
fn join(base: &Url, name: &str) -> Option<Url> {
    base.join(name).or_else(|_| Url::parse(ROOT_URL)?.join(name)).ok()
}

/// Returns the value at a JSON pointer, which is encoded as the fragment of a URL. Source: RFC 6901.
fn follow_pointer<'a>(root: &'a Json, fragment: &str) -> Option<&'a Json> {
    let pointer = percent_decode_str(fragment).decode_utf8().ok()?;
    if pointer.is_empty() {
        return Some(root);
    }

    pointer.strip_prefix('/')?.split('/').try_fold(root, |parent, token| match parent {
        Json::Array(items) => items.get(token.parse::<usize>().ok()?),
        _ => parent.get(&token.replace("~1", "/").replace("~0", "~")),
    })
}
