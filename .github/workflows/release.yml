# Builds the files of a release from its tag, and attaches them to a draft. A maintainer publishes that.
name: Release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]

permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - name: Check that the tag is the version
        run: grep --fixed-strings --line-regexp "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - name: Install the compiler with which CI ran
        run: rustup default "$(awk '$1 == "compiler" { print $3 }' bench/ratchet.txt)"
      - run: cargo install --locked --debug cargo-deb@3.8.0
      - name: Build the package and the tarball
        run: cargo xtask dist
      - name: Add the static binary, the wheel and the image
        run: |
          version=${GITHUB_REF_NAME#v}
          dpkg-deb --extract target/dist/*.deb target/unpacked
          mkdir target/image
          find target/unpacked -type f -name lockstep -executable -exec cp {} target/image/lockstep \;
          cp target/image/lockstep "target/dist/lockstep-$version-linux-x86_64"
          python3 -m pip wheel --no-deps --wheel-dir target/dist ./net/python
          # The context replaces the stage that compiles, so the image has the package's binary.
          docker build --file tools/dist/container/Dockerfile --build-context build=target/image --tag "lockstep:$version" .
          docker run --rm "lockstep:$version" --version | grep --fixed-strings "$version"
          docker save "lockstep:$version" | gzip >"target/dist/lockstep-$version-image.tar.gz"
          cd target/dist
          sha256sum lockstep* >SHA256SUMS
      - uses: actions/upload-artifact@v4
        with:
          name: release
          path: target/dist/
          if-no-files-found: error

  # Only this job may write, and it runs no code of the repository.
  draft:
    needs: build
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: release
      - env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          sha256sum --check SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes "See CHANGELOG.md." lockstep* SHA256SUMS
