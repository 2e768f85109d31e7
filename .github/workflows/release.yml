# Publishes the packages and the container image of a tag such as v1.2.3. docs/internals/releasing.md has all steps.
name: Release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]

# Jobs that compile can only read. Jobs that publish run no code of the repository or of its dependencies.
permissions: {}

defaults:
  run:
    shell: bash

jobs:
  test:
    permissions:
      contents: read
    uses: ./.github/workflows/ci.yml

  build:
    strategy:
      matrix:
        include:
          - { architecture: amd64, runner: ubuntu-24.04 }
          - { architecture: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 240
    permissions:
      contents: read
    # This release of Debian provides the libraries of the image.
    container: rust:1-bookworm
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - name: Prepare the container
        run: |
          # The checkout belongs to the user of the runner, and the packages get their time from git.
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          apt-get update
          apt-get install --yes python3-venv
          rustup toolchain install
          rustup component add llvm-tools
      - run: cargo xtask release "$GITHUB_REF_NAME"
      - uses: actions/upload-artifact@v6
        with:
          name: release-${{ matrix.architecture }}
          path: target/publish/
          if-no-files-found: error
          retention-days: 7

  image:
    needs: [test, build]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      packages: write
    steps:
      - uses: actions/download-artifact@v7
        with:
          pattern: release-*
          merge-multiple: true
      - name: Log in to the registry
        env:
          TOKEN: ${{ github.token }}
        run: docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
      - name: Push one image for both architectures
        run: |
          version=${GITHUB_REF_NAME#v}
          # Names of images have no capital letters.
          image=ghcr.io/${GITHUB_REPOSITORY,,}:$version
          for architecture in amd64 arm64; do
            skopeo copy "oci-archive:cleave-$version-$architecture.tar" "docker://$image-$architecture"
          done
          docker buildx imagetools create --tag "$image" "$image-amd64" "$image-arm64"

  pypi:
    needs: [test, build]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    environment: release
    permissions:
      # PyPI trusts this workflow, so there is no stored token.
      id-token: write
    steps:
      - uses: actions/download-artifact@v7
        with:
          pattern: release-*
          merge-multiple: true
      - run: mkdir dist && mv ./*.whl dist/
      - uses: pypa/gh-action-pypi-publish@release/v1

  npm:
    needs: [test, build]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    environment: release
    permissions:
      # npm trusts this workflow too. Its tokens would expire within 90 days.
      id-token: write
    steps:
      - uses: actions/download-artifact@v7
        with:
          pattern: release-*
          merge-multiple: true
      - uses: actions/setup-node@v6
        with:
          node-version: 26
          registry-url: https://registry.npmjs.org
          # Another workflow could have written to the cache.
          package-manager-cache: false
      - name: Publish the binaries, and then the launcher that depends on them
        run: |
          for package in cleave-cli-linux-*.tgz "cleave-cli-${GITHUB_REF_NAME#v}.tgz"; do
            npm publish "./$package"
          done

  release:
    needs: [image, pypi, npm]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v7
        with:
          pattern: release-*
          merge-multiple: true
      - name: Create the release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          sha256sum cleave* >SHA256SUMS
          changes=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/CHANGELOG.md
          gh release create "$GITHUB_REF_NAME" --verify-tag --title "Cleave ${GITHUB_REF_NAME#v}" \
            --notes "[Changes]($changes). Container image: \`ghcr.io/${GITHUB_REPOSITORY,,}:${GITHUB_REF_NAME#v}\`" \
            cleave* SHA256SUMS
