//! Generates the descriptions of enums that `src/enums.rs` documents.

use heck::{ToKebabCase as _, ToShoutySnakeCase as _, ToSnakeCase as _, ToUpperCamelCase as _};
use protox::prost_reflect::{DescriptorPool, EnumDescriptor, EnumValueDescriptor};

use crate::comments::comment;

/// Returns the generated source code.
pub fn generate(pool: &DescriptorPool) -> String {
    let enums = pool.all_enums().filter(|it| it.package_name() == "dwell.v1" && it.parent_message().is_none());
    let (implementations, rules): (String, String) = enums.map(|it| describe(&it)).unzip();
    format!("{implementations}#[macro_export]\nmacro_rules! with_variants {{\n{rules}}}\n")
}

/// Returns an enum's implementation of `ApiEnum`, and its rule in `with_variants!`.
fn describe(choice: &EnumDescriptor) -> (String, String) {
    let name = choice.name();
    let prefix = choice.name().to_shouty_snake_case();
    let short = |value: &EnumValueDescriptor| value.name().trim_start_matches(&prefix).to_owned();
    let mut values = String::new();
    let mut variants = String::new();
    for value in choice.values().filter(|value| !value.name().ends_with("_UNSPECIFIED")) {
        let public = short(&value).to_snake_case();
        let dashed = short(&value).to_kebab_case();
        let variant = public.to_upper_camel_case();
        let mut doc = comment(&choice.parent_file(), value.path());
        for other in choice.values() {
            doc = doc.replace(&format!("`{}`", other.name()), &format!("`{}`", short(&other).to_kebab_case()));
        }
        values += &format!("Value {{ value: Self::{variant}, name: {public:?}, dashed: {dashed:?}, doc: {doc:?} }},\n");
        variants += &format!("{variant},");
    }
    (
        format!("impl ApiEnum for crate::v1::{name} {{ const VALUES: &'static [Value<Self>] = &[{values}]; }}\n"),
        format!("({name}, $then:ident $($first:tt)*) => {{ $then! {{ $($first)* {name} {{ {variants} }} }} }};\n"),
    )
}
