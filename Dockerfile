# Builds the operator's image with Docker. `cargo image` builds an equivalent image without Docker,
# and attaches an SBOM.
FROM rust:1.100.1-bookworm AS build
RUN cargo install --locked cargo-auditable
WORKDIR /source
COPY Cargo.toml Cargo.lock LICENSE ./
COPY charts/reprieve/values.yaml charts/reprieve/
COPY benches benches
COPY src src
COPY tools/restic tools/restic
# Naming the target keeps the static-linking flag away from macros and build scripts.
RUN RUSTFLAGS=-Ctarget-feature=+crt-static CARGO_PROFILE_RELEASE_STRIP=symbols \
        cargo auditable build --release --locked --no-default-features --bin reprieve --target host-tuple \
    && install -D target/*/release/reprieve /image/reprieve \
    && ln /image/reprieve /image/kubectl-reprieve \
    && install -D -m 644 /etc/ssl/certs/ca-certificates.crt /image/etc/ssl/certs/ca-certificates.crt

FROM golang:1.27-bookworm AS restic
WORKDIR /source
COPY tools/restic .
RUN CGO_ENABLED=0 go build -trimpath -ldflags='-s -w' -o /image/restic tool \
    && install -m 644 "$(go list -m -f '{{.Dir}}' github.com/restic/restic)/LICENSE" /image/restic.LICENSE

FROM scratch
COPY --from=build /image /
COPY --from=restic /image /
USER 65532:65532
EXPOSE 8080
ENTRYPOINT ["/reprieve"]
CMD ["run"]
