//! The declaration of typed configs: one place gives a key's row in the config table, its field, and the
//! conversion between them.

use std::time::Duration;

use super::{ConfigLayers, ConfigValue, broker_def};

/// Declares a section of `BrokerConfig`: the struct, its rows (`KEYS`) and its resolution (`read`).
///
/// ```text
/// pub struct ExampleConfig from keys {
///     timeout: Duration = key("example.timeout.ms", Int, Text("500"), ...);
///     /// A field that is computed from keys, and from the fields and variables above it.
///     size_max: Option<usize> {
///         let bytes: usize = key("example.max.bytes", Long, Text("0"), ...);
///         => Some(bytes).filter(|bytes| *bytes > 0)
///     };
/// }
/// ```
///
/// The types of keys implement [`FromValue`], or are [`Explicit`]. An expression may fail with `?`.
/// `xtask/src/configs.rs` parses the declarations, so each row must stay on one line.
macro_rules! section {
    (
        $(#[$attribute:meta])*
        pub struct $name:ident from $keys:ident {$(
            $(#[$doc:meta])*
            $field:ident: $type:ty
            $({
                $(let $variable:ident: $variable_type:ty = $rows:ident($inputs:literal $($columns:tt)*);)*
                => $value:expr
            })?
            $(= $row:ident($input:literal $($column:tt)*))?;
        )*}
    ) => {
        $(#[$attribute])*
        pub struct $name {$(
            $(#[doc = concat!("`", $input, "`.")])?
            $(#[$doc])*
            pub $field: $type,
        )*}

        impl $name {
            const KEYS: &[$crate::config::ConfigDef] = {
                use $crate::config::table::*;
                &[$($($($rows($inputs $($columns)*),)*)? $($row($input $($column)*),)?)*]
            };

            fn read(layers: &$crate::config::ConfigLayers) -> Result<Self, $crate::config::StaticConfigError> {
                let $keys = $crate::config::section::Keys(layers);
                $(
                    $(
                        $(let $variable: $variable_type = $keys.get($inputs);)*
                        let $field = $value;
                    )?
                    $(let $field = $keys.get($input);)?
                )*
                Ok(Self { $($field),* })
            }
        }
    };
}
pub(super) use section;

/// Typed access to the effective values of broker keys.
#[derive(Clone, Copy)]
pub(super) struct Keys<'a>(pub &'a ConfigLayers);

impl Keys<'_> {
    /// Returns the value of `key`.
    ///
    /// Panics if the key is not declared, or has another type. Resolving any configuration reads every key,
    /// so every test finds such an error.
    pub fn get<T: FromKey>(self, key: &str) -> T {
        T::from_key(self.0, key).unwrap_or_else(|| panic!("{key} does not have the type of its field"))
    }

    /// Returns `true` if the static config has `key`.
    pub fn is_set(self, key: &str) -> bool {
        self.0.static_config().get(key).is_some()
    }
}

/// A type as which a broker key can be read.
pub(super) trait FromKey: Sized {
    /// Returns `None` if the key has another type.
    fn from_key(layers: &ConfigLayers, key: &str) -> Option<Self>;
}

impl<T: FromValue> FromKey for T {
    fn from_key(layers: &ConfigLayers, key: &str) -> Option<Self> {
        layers.value(broker_def(key)?).map_or_else(T::from_null, T::from_value)
    }
}

/// The value of a key in the static config; `None` if it is not set there.
pub(super) struct Explicit<T>(pub Option<T>);

impl<T: FromValue> FromKey for Explicit<T> {
    fn from_key(layers: &ConfigLayers, key: &str) -> Option<Self> {
        let def = broker_def(key)?;
        match layers.static_config().get(key).and_then(|text| def.parse(text).ok()) {
            Some(value) => Some(Self(Some(T::from_value(value)?))),
            None => Some(Self(None)),
        }
    }
}

/// A type to which a parsed value converts.
pub(super) trait FromValue: Sized {
    /// Returns `None` if the value has another type.
    fn from_value(value: ConfigValue) -> Option<Self>;

    /// Returns the value of a key that is null; `None` if the type has none.
    fn from_null() -> Option<Self> {
        None
    }
}

impl<T: FromValue> FromValue for Option<T> {
    fn from_value(value: ConfigValue) -> Option<Self> {
        T::from_value(value).map(Some)
    }

    fn from_null() -> Option<Self> {
        Some(None)
    }
}

impl FromValue for bool {
    fn from_value(value: ConfigValue) -> Option<Self> {
        if let ConfigValue::Boolean(value) = value { Some(value) } else { None }
    }
}

impl FromValue for f64 {
    fn from_value(value: ConfigValue) -> Option<Self> {
        if let ConfigValue::Double(value) = value { Some(value) } else { None }
    }
}

impl FromValue for i64 {
    fn from_value(value: ConfigValue) -> Option<Self> {
        match value {
            ConfigValue::Short(value) => Some(value.into()),
            ConfigValue::Int(value) => Some(value.into()),
            ConfigValue::Long(value) => Some(value),
            _ => None,
        }
    }
}

/// Integers saturate, so a negative value is 0 in an unsigned field.
macro_rules! saturating_from_value {
    ($($type:ty),*) => {$(
        impl FromValue for $type {
            fn from_value(value: ConfigValue) -> Option<Self> {
                let value = i64::from_value(value)?;
                Some(value.try_into().unwrap_or(if value < 0 { Self::MIN } else { Self::MAX }))
            }
        }
    )*};
}
saturating_from_value!(i16, i32, u32, u64, usize);

/// The key is in milliseconds.
impl FromValue for Duration {
    fn from_value(value: ConfigValue) -> Option<Self> {
        u64::from_value(value).map(Self::from_millis)
    }
}

impl FromValue for String {
    fn from_value(value: ConfigValue) -> Option<Self> {
        if let ConfigValue::Text(text) | ConfigValue::Password(text) = value { Some(text) } else { None }
    }

    fn from_null() -> Option<Self> {
        Some(Self::new())
    }
}

impl FromValue for Vec<String> {
    fn from_value(value: ConfigValue) -> Option<Self> {
        if let ConfigValue::List(items) = value { Some(items) } else { None }
    }

    fn from_null() -> Option<Self> {
        Some(Self::new())
    }
}
