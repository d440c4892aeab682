# The build context is the repository's root: docker build --file tools/dist/container/Dockerfile --tag lockstep .
FROM rust:1.100-bookworm AS build
WORKDIR /source
COPY . .
# .cargo/config.toml links statically, and puts the binary below the name of the target.
RUN cargo build --locked --release --package lockstep && cp target/*/release/lockstep /lockstep

# The binary needs no library. The base image provides the shell for the `setup` service of compose.yaml.
FROM debian:bookworm-slim
COPY --from=build /lockstep /usr/local/bin/lockstep
USER 10001:10001
WORKDIR /venue
ENTRYPOINT ["lockstep"]
CMD ["serve"]
