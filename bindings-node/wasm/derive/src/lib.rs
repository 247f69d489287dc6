//! Implements the `#[napi]` attribute for the WebAssembly build.
//!
//! The real attribute generates Node-API glue. This one accepts the subset that the binding uses, and generates code
//! that passes values as JSON. The binding's source can therefore be shared between both builds.

use proc_macro::TokenStream;
use quote::{format_ident, quote};
use syn::{FnArg, ImplItem, Item, ItemFn, ItemImpl, Pat, ReturnType, Signature, Type};

/// Exposes a struct, enum, `impl` block or function to JavaScript.
#[proc_macro_attribute]
pub fn napi(options: TokenStream, item: TokenStream) -> TokenStream {
    let options = options.to_string();
    let expansion = match syn::parse::<Item>(item) {
        Ok(Item::Struct(item)) if options.contains("object") => object(&item, &options),
        Ok(Item::Struct(item)) => class(&item),
        Ok(Item::Enum(item)) => string_enum(&item),
        Ok(Item::Impl(item)) => methods(item),
        Ok(Item::Fn(item)) => function(&item),
        Ok(item) => Err(syn::Error::new_spanned(
            item,
            "#[napi] supports only structs, enums, impl blocks and functions",
        )),
        Err(error) => Err(error),
    };
    expansion
        .unwrap_or_else(|error| error.to_compile_error())
        .into()
}

type Expansion = syn::Result<proc_macro2::TokenStream>;

/// Converts a name such as `hold_max_ms` to camel case.
fn camel(name: &str) -> String {
    let mut words = name.trim_start_matches("r#").split('_');
    let first = words.next().unwrap_or_default().to_owned();
    words.fold(first, |name, word| {
        let (initial, rest) = word.split_at(word.len().min(1));
        name + &initial.to_uppercase() + rest
    })
}

/// Generates the conversion of a plain object: from JSON if `object_to_js = false`, and to JSON otherwise.
fn object(item: &syn::ItemStruct, options: &str) -> Expansion {
    let name = &item.ident;
    let fields: Vec<_> = item
        .fields
        .iter()
        .filter_map(|field| field.ident.as_ref())
        .collect();
    let keys: Vec<_> = fields
        .iter()
        .map(|field| camel(&field.to_string()))
        .collect();
    let bridge = if options.contains("object_to_js = false") {
        quote! {
            impl ::napi::bindgen_prelude::FromNapiValue for #name {
                fn from_json(value: &::napi::Value) -> Option<Self> {
                    Some(#name { #(#fields: ::napi::field(value, #keys)?,)* })
                }
            }
        }
    } else {
        quote! {
            impl ::napi::bindgen_prelude::ToNapiValue for #name {
                unsafe fn to_napi_value(env: ::napi::sys::napi_env, value: Self) -> ::napi::Result<::napi::sys::napi_value> {
                    let mut object = ::napi::Object::new(env);
                    #(object.put(#keys, value.#fields)?;)*
                    Ok(object.end())
                }
            }
        }
    };
    Ok(quote! { #item #bridge })
}

/// Generates the conversion of an enum from its lowercase variant names.
fn string_enum(item: &syn::ItemEnum) -> Expansion {
    let name = &item.ident;
    let kinds: Vec<_> = item.variants.iter().map(|variant| &variant.ident).collect();
    let words: Vec<_> = kinds
        .iter()
        .map(|kind| kind.to_string().to_lowercase())
        .collect();
    Ok(quote! {
        #item
        impl ::napi::bindgen_prelude::FromNapiValue for #name {
            fn from_json(value: &::napi::Value) -> Option<Self> {
                match value.as_str()? {
                    #(#words => Some(#name::#kinds),)*
                    _ => None,
                }
            }
        }
    })
}

/// Generates the conversion of a class. The value stays in the module, and JavaScript receives a handle.
fn class(item: &syn::ItemStruct) -> Expansion {
    let name = &item.ident;
    let class_name = name.to_string();
    Ok(quote! {
        #item
        impl ::napi::bindgen_prelude::ToNapiValue for #name {
            unsafe fn to_napi_value(_: ::napi::sys::napi_env, value: Self) -> ::napi::Result<::napi::sys::napi_value> {
                Ok(::napi::keep(#class_name, value))
            }
        }
    })
}

/// Generates the method table and the dispatch function of a class.
fn methods(mut item: ItemImpl) -> Expansion {
    let name = item.self_ty.clone();
    let (mut keys, mut answers, mut calls) = (Vec::new(), Vec::new(), Vec::new());
    for member in &mut item.items {
        let ImplItem::Fn(method) = member else {
            continue;
        };
        let before = method.attrs.len();
        method
            .attrs
            .retain(|attribute| !attribute.path().is_ident("napi"));
        if method.attrs.len() == before {
            continue;
        }
        let call = &method.sig.ident;
        keys.push(camel(&call.to_string()));
        answers.push(answer_of(&method.sig));
        calls.push(call_of(&method.sig, &quote!(self.#call))?);
    }
    Ok(quote! {
        #item
        impl ::napi::Class for #name {
            const METHODS: &'static [(&'static str, ::napi::Answered)] = &[#((#keys, #answers)),*];

            fn call(&self, method: &str, arguments: &::napi::Arguments<'_>) -> ::napi::Result<::napi::sys::napi_value> {
                match method {
                    #(#keys => #calls,)*
                    _ => Err(::napi::Error::unknown(method)),
                }
            }
        }
    })
}

/// Determines how a method returns its result. It is asynchronous if it takes `Env` and `id`, and JavaScript then never
/// sees its return value.
fn answer_of(signature: &Signature) -> proc_macro2::TokenStream {
    let typed = signature.inputs.iter().filter_map(|input| match input {
        FnArg::Typed(argument) => Some(argument),
        FnArg::Receiver(_) => None,
    });
    let is_environment = |argument: &&syn::PatType| matches!(&*argument.ty, Type::Path(kind) if kind.path.is_ident("Env"));
    let is_id =
        |argument: &syn::PatType| matches!(&*argument.pat, Pat::Ident(name) if name.ident == "id");
    let (environment, values): (Vec<_>, Vec<_>) = typed.partition(is_environment);
    let id = values.into_iter().position(is_id);
    match (&signature.output, environment.is_empty(), id) {
        (_, false, Some(id)) => quote!(::napi::Answered::Later(#id)),
        (ReturnType::Type(..), ..) => quote!(::napi::Answered::Now),
        _ => quote!(::napi::Answered::Never),
    }
}

/// Generates `call_NAME`, a wrapper of the function that takes and returns JSON.
fn function(item: &ItemFn) -> Expansion {
    let (name, visibility) = (&item.sig.ident, &item.vis);
    let (outer, call) = (
        format_ident!("call_{name}"),
        call_of(&item.sig, &quote!(#name))?,
    );
    Ok(quote! {
        #item
        #[doc(hidden)]
        #visibility fn #outer(arguments: &::napi::Arguments<'_>) -> ::napi::Result<::napi::sys::napi_value> {
            #call
        }
    })
}

/// Generates an expression that reads the arguments from JSON, calls `path`, and serializes the result.
fn call_of(signature: &Signature, path: &proc_macro2::TokenStream) -> Expansion {
    let (mut reads, mut values, mut index) = (Vec::new(), Vec::new(), 0_usize);
    for input in &signature.inputs {
        let FnArg::Typed(argument) = input else {
            continue;
        };
        let Pat::Ident(name) = &*argument.pat else {
            return Err(syn::Error::new_spanned(
                argument,
                "#[napi] requires each parameter to be a plain identifier",
            ));
        };
        let name = &name.ident;
        match &*argument.ty {
            Type::Path(kind) if kind.path.is_ident("Env") => {
                values.push(quote!(::napi::Env));
                continue;
            }
            Type::Reference(kind) => {
                let kind = &kind.elem;
                reads.push(quote!(let #name = arguments.object::<#kind>(#index)?;));
                values.push(quote!(&#name));
            }
            _ => {
                reads.push(quote!(let #name = arguments.value(#index)?;));
                values.push(quote!(#name));
            }
        }
        index += 1;
    }
    Ok(quote! {{
        #(#reads)*
        ::napi::json(#path(#(#values),*))
    }})
}
