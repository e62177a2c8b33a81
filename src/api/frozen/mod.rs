//! The released form of the types that have gained members since. Their schemas and CRDs are the current
//! ones, so that a program never installs a CRD that prunes fields.

/// Gives each type the schema of the current type with its name.
macro_rules! current_schema {
    ($($name:ident),+) => {$(
        impl schemars::JsonSchema for $name {
            fn schema_name() -> std::borrow::Cow<'static, str> {
                crate::kinds::$name::schema_name()
            }

            fn json_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
                crate::kinds::$name::json_schema(generator)
            }
        }
    )+};
}

/// Defines a kind with everything that `kube::CustomResource` derives.
macro_rules! frozen_kind {
    ($(#[doc = $doc:literal])+ $name:ident, $spec:ident, $status:ident) => {
        $(#[doc = $doc])+
        #[derive(Clone, Debug, PartialEq, serde::Deserialize)]
        pub struct $name {
            /// The standard metadata.
            pub metadata: kube::core::ObjectMeta,
            /// The desired state.
            pub spec: $spec,
            /// The observed state.
            pub status: Option<$status>,
        }

        const _: () = {
            use std::borrow::Cow;

            use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
            use kube::core::object::{HasSpec, HasStatus};
            use kube::core::{ApiResource, ObjectMeta};
            use kube::{CustomResourceExt, Resource};
            use serde::ser::SerializeStruct as _;

            type Current = crate::kinds::$name;

            current_schema!($name);

            impl $name {
                /// Returns an object with this name and spec.
                pub fn new(name: &str, spec: $spec) -> Self {
                    let metadata = ObjectMeta { name: Some(name.to_owned()), ..ObjectMeta::default() };
                    Self { metadata, spec, status: None }
                }
            }

            impl serde::Serialize for $name {
                fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                    let count = 4 + usize::from(self.status.is_some());
                    let mut object = serializer.serialize_struct(stringify!($name), count)?;
                    object.serialize_field("apiVersion", &Self::api_version(&()))?;
                    object.serialize_field("kind", &Self::kind(&()))?;
                    object.serialize_field("metadata", &self.metadata)?;
                    object.serialize_field("spec", &self.spec)?;
                    if let Some(status) = &self.status {
                        object.serialize_field("status", status)?;
                    }
                    object.end()
                }
            }

            impl Resource for $name {
                type DynamicType = ();
                type Scope = <Current as Resource>::Scope;

                fn kind(none: &()) -> Cow<'_, str> { Current::kind(none) }
                fn group(none: &()) -> Cow<'_, str> { Current::group(none) }
                fn version(none: &()) -> Cow<'_, str> { Current::version(none) }
                fn plural(none: &()) -> Cow<'_, str> { Current::plural(none) }
                fn meta(&self) -> &ObjectMeta { &self.metadata }
                fn meta_mut(&mut self) -> &mut ObjectMeta { &mut self.metadata }
            }

            impl CustomResourceExt for $name {
                fn crd() -> CustomResourceDefinition { Current::crd() }
                fn crd_name() -> &'static str { Current::crd_name() }
                fn api_resource() -> ApiResource { Current::api_resource() }
                fn shortnames() -> &'static [&'static str] { Current::shortnames() }
            }

            impl HasSpec for $name {
                type Spec = $spec;

                fn spec(&self) -> &$spec { &self.spec }
                fn spec_mut(&mut self) -> &mut $spec { &mut self.spec }
            }

            impl HasStatus for $name {
                type Status = $status;

                fn status(&self) -> Option<&$status> { self.status.as_ref() }
                fn status_mut(&mut self) -> &mut Option<$status> { &mut self.status }
            }
        };
    };
}

pub mod conditions;
pub mod deletion;
pub mod restore;
pub mod site;
