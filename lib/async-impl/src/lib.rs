//! Implements a trait of `#[async_trait]`, such as a gRPC service, without that macro's cost in compile time.
//!
//! `#[async_trait]` gives each method `where` clauses with lifetimes. Under those, rustc does not cache whether a type
//! is `Send`, and walks all types that a future can reach again for each of its values. For a future that reaches a
//! whole manager or worker, that takes many seconds. Here, each body is boxed in a function without such clauses.

use proc_macro::TokenStream;
use quote::{format_ident, quote};
use syn::visit_mut::{self, VisitMut};
use syn::{
    FnArg, Ident, ImplItem, ImplItemFn, ItemImpl, Lifetime, Path, Receiver, ReceiverKind,
    ReturnType, Signature, TypePath, TypeReference, parse_macro_input, parse_quote,
};

/// Takes the place of `#[async_trait]` on an `impl`, if the trait and its methods are not generic.
/// A type of another crate needs `#[async_impl(foreign)]`, and plain names as parameters.
#[proc_macro_attribute]
pub fn async_impl(option: TokenStream, item: TokenStream) -> TokenStream {
    let mut block = parse_macro_input!(item as ItemImpl);
    let Some((implemented, _)) = block.trait_.clone() else {
        return quote!(compile_error!("`async_impl` belongs on `impl Trait for Type`");).into();
    };
    let types = block.items.iter().filter_map(|item| match item {
        ImplItem::Type(associated) => Some(associated.ident.clone()),
        _ => None,
    });
    let mut associated = Associated { types: types.collect(), implemented };
    let mut inherent = Vec::new();
    for item in &mut block.items {
        if let ImplItem::Fn(method) = item
            && method.sig.asyncness.is_some()
        {
            associated.visit_impl_item_fn_mut(method);
            inherent.extend(split(method, &associated.implemented));
        }
    }
    let (own, (generics, _, bounds)) = (&block.self_ty, block.generics.split_for_impl());
    if option.to_string() == "foreign" {
        let signatures = inherent.iter().map(|method| &method.sig);
        return quote!(const _: () = {
            trait Bodies { #(#signatures;)* }
            impl Bodies for #own { #(#inherent)* }
            #block
        };)
        .into();
    }
    quote!(#block impl #generics #own #bounds { #(#inherent)* }).into()
}

/// Makes `method` call two inherent ones, and returns those: its body, and the function that boxes that.
fn split(method: &mut ImplItemFn, implemented: &Path) -> [ImplItemFn; 2] {
    let prefix = implemented.segments.last().map(|last| last.ident.to_string().to_lowercase());
    let name = format!("{}_{}", prefix.unwrap_or_default(), method.sig.ident);
    let (mut body, boxed) = (method.clone(), format_ident!("{name}_boxed"));
    body.sig.ident = format_ident!("{name}_body");
    // As within the trait's `impl`, its other methods are in scope.
    body.block.stmts.insert(0, parse_quote!(#[allow(unused_imports)] use #implemented as _;));
    let mut arguments = Vec::new();
    for (position, input) in method.sig.inputs.iter_mut().enumerate() {
        arguments.push(match input {
            FnArg::Receiver(Receiver { self_token, .. }) => quote!(#self_token),
            FnArg::Typed(typed) => {
                let argument = format_ident!("argument{position}");
                *typed.pat = parse_quote!(#argument);
                quote!(#argument)
            }
        });
    }
    let (mut inner, _) = returning_a_box(&method.sig, |_| "'future".to_owned());
    (inner.ident, inner.generics) = (boxed.clone(), parse_quote!(<'future>));
    let (mut outer, lifetimes) = returning_a_box(&method.sig, |number| format!("'life{number}"));
    outer.generics = parse_quote!(<#(#lifetimes,)* 'future>);
    outer.generics.where_clause = Some(parse_quote!(where #(#lifetimes: 'future,)* Self: 'future));
    let conditions = Vec::from_iter(body.attrs.iter().filter(|it| it.path().is_ident("cfg")));
    *method = parse_quote!(#(#conditions)* #outer { Self::#boxed(#(#arguments),*) });
    let call = &body.sig.ident;
    [parse_quote!(#(#conditions)* #inner { Box::pin(Self::#call(#(#arguments),*)) }), body]
}

/// The signature with a future of the lifetime `'future`, and the names that its elided lifetimes got.
fn returning_a_box(signature: &Signature, name: fn(usize) -> String) -> (Signature, Vec<Lifetime>) {
    let (mut signature, mut elided) = (signature.clone(), Elided { name, named: Vec::new() });
    signature.inputs.iter_mut().for_each(|input| elided.visit_fn_arg_mut(input));
    let output = match &signature.output {
        ReturnType::Default => quote!(()),
        ReturnType::Type(_, output) => quote!(#output),
    };
    let future = quote!(dyn ::core::future::Future<Output = #output> + Send + 'future);
    (signature.asyncness, signature.output) =
        (None, parse_quote!(-> ::core::pin::Pin<Box<#future>>));
    (signature, elided.named)
}

/// Names each elided lifetime.
struct Elided {
    name: fn(usize) -> String,
    named: Vec<Lifetime>,
}

fn placeholder() -> Lifetime {
    parse_quote!('_)
}

impl VisitMut for Elided {
    fn visit_lifetime_mut(&mut self, lifetime: &mut Lifetime) {
        if lifetime.ident == "_" {
            *lifetime = Lifetime::new(&(self.name)(self.named.len()), lifetime.span());
            self.named.push(lifetime.clone());
        }
    }

    fn visit_receiver_mut(&mut self, receiver: &mut Receiver) {
        if let ReceiverKind::Reference(_, lifetime, _) = &mut receiver.kind {
            self.visit_lifetime_mut(lifetime.get_or_insert_with(placeholder));
        }
    }

    fn visit_type_reference_mut(&mut self, reference: &mut TypeReference) {
        reference.lifetime.get_or_insert_with(placeholder);
        visit_mut::visit_type_reference_mut(self, reference);
    }
}

/// Qualifies `Self::Type`, which would be ambiguous in an inherent method.
struct Associated {
    implemented: Path,
    types: Vec<Ident>,
}

impl VisitMut for Associated {
    fn visit_type_path_mut(&mut self, path: &mut TypePath) {
        let implemented = &self.implemented;
        if let [first, name] = Vec::from_iter(&path.path.segments)[..]
            && first.ident == "Self"
            && self.types.contains(&name.ident)
        {
            *path = parse_quote!(<Self as #implemented>::#name);
        }
        visit_mut::visit_type_path_mut(self, path);
    }
}
