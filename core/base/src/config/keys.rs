//! Typed access to properties. A key holds a property's index in its table, so a wrong name or type does not compile.
//!
//! `build.rs` generates the keys and the accessors of [`Config`] from the tables.

use std::fmt;
use std::marker::PhantomData;

use super::Config;
use super::table::{self, Double, Property, Value};

include!(concat!(env!("OUT_DIR"), "/keys.rs"));

/// A property of the table `Table`, with values of the type `T`. Displays as the property's name.
#[derive(Debug)]
pub struct Key<Table, T> {
    /// The property's name.
    pub name: &'static str,
    /// Its row in the table.
    pub(super) index: usize,
    types: PhantomData<(Table, T)>,
}

/// A property of [`table::BROKER`].
pub type BrokerKey<T> = Key<BrokerTable, T>;
/// A property of [`table::TOPIC`].
pub type TopicKey<T> = Key<TopicTable, T>;
/// A property of [`table::GROUP`].
pub type GroupKey<T> = Key<GroupTable, T>;

/// Marks a [`BrokerKey`].
#[derive(Debug)]
pub enum BrokerTable {}
/// Marks a [`TopicKey`].
#[derive(Debug)]
pub enum TopicTable {}
/// Marks a [`GroupKey`].
#[derive(Debug)]
pub enum GroupTable {}

impl<Table, T> Key<Table, T> {
    const fn new(name: &'static str, index: usize) -> Self {
        let types = PhantomData;
        Key { name, index, types }
    }
}

impl<Table, T: PropertyType> Key<Table, T> {
    /// Unwraps `value`, which the row of this key has parsed or inherited.
    pub(super) fn read(self, value: &Value) -> T::Borrowed<'_> {
        T::from_value(value).expect("a key has the type of its row")
    }
}

impl<T> TopicKey<T> {
    pub(super) fn row(self) -> &'static Property {
        &table::TOPIC[self.index]
    }
}

impl<Table, T> Clone for Key<Table, T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<Table, T> Copy for Key<Table, T> {}

impl<Table, T> fmt::Display for Key<Table, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

/// The type of a property's values. It is an `Option` if the default is null.
pub trait PropertyType {
    /// What a lookup returns.
    type Borrowed<'a>;

    /// `None` if `value` has another type.
    fn from_value(value: &Value) -> Option<Self::Borrowed<'_>>;
}

macro_rules! property_type {
    ($stored:ty, $borrowed:ty, $variant:pat => $inner:expr) => {
        impl PropertyType for $stored {
            type Borrowed<'a> = $borrowed;

            #[inline]
            fn from_value(value: &Value) -> Option<Self::Borrowed<'_>> {
                match value {
                    $variant => Some($inner),
                    _ => None,
                }
            }
        }
    };
}

property_type!(bool, bool, Value::Boolean(flag) => *flag);
property_type!(i64, i64, Value::Int(number) => *number);
property_type!(Double, Double, Value::Double(bits) => Double(*bits));
property_type!(String, &'a str, Value::Text(text) => text.as_str());
property_type!(Vec<String>, &'a [String], Value::List(items) => items.as_slice());

impl<T: PropertyType> PropertyType for Option<T> {
    type Borrowed<'a> = Option<T::Borrowed<'a>>;

    fn from_value(value: &Value) -> Option<Self::Borrowed<'_>> {
        match value {
            Value::Null => Some(None),
            _ => T::from_value(value).map(Some),
        }
    }
}
