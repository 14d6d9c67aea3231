# Publishes the binaries and the image of a tag. CONTRIBUTING.md has the steps before and after.
name: Release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]

permissions:
  contents: read

jobs:
  gate:
    uses: ./.github/workflows/checks.yml

  publish:
    needs: gate
    runs-on: ubuntu-latest
    timeout-minutes: 60
    permissions:
      contents: write
      packages: write
    env:
      VERSION: ${{ github.ref_name }}
      REGISTRY: ${{ vars.REGISTRY }}
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - name: Check the changelog and the settings
        run: |
          grep -qxF "## ${VERSION#v}" CHANGELOG.md || { echo "CHANGELOG.md has no section ${VERSION#v}"; exit 1; }
          [ -n "$REGISTRY" ] || { echo "Set the repository's variable REGISTRY, as CONTRIBUTING.md says, and run this job again."; exit 1; }
          echo "IMAGE=$REGISTRY/${GITHUB_REPOSITORY,,}:${VERSION#v}" >>"$GITHUB_ENV"

      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          check-latest: true # with Go's security fixes
          cache: false
      - name: Build the binaries
        run: .ci/binaries "$VERSION"

      - uses: docker/setup-buildx-action@v4
      - name: Build the image, and check its version
        run: |
          docker buildx build --load --tag "$IMAGE" --build-arg VERSION --build-arg "REVISION=$(git rev-parse HEAD)" .
          docker run --rm "$IMAGE" version --json | grep -F "\"$VERSION\""
      - name: Push the image
        env:
          TOKEN: ${{ github.token }}
        run: |
          docker login "$REGISTRY" --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
          docker buildx build --push --tag "$IMAGE" --build-arg VERSION --build-arg "REVISION=$(git rev-parse HEAD)" \
            --platform linux/amd64,linux/arm64 --label "org.opencontainers.image.source=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" .

      - name: Publish the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          changelog="$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$VERSION/CHANGELOG.md"
          gh release create "$VERSION" bin/release/* --repo "$GITHUB_REPOSITORY" --verify-tag --title "$VERSION" \
            --notes "Read the [changelog]($changelog) before you upgrade. The image is \`$IMAGE\`."
