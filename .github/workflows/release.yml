# Builds the packages, the chart and the images of a tag, and keeps them as artifacts of the run. It publishes nothing.
# docs/internals/releasing.md has the whole procedure.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  check:
    uses: ./.github/workflows/ci.yml
    with:
      full: true

  build:
    needs: check
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - uses: azure/setup-helm@v5
        with:
          version: v4.2.0
      - name: Compare the tag with package.json
        run: |
          version=$(node --print 'require("./package.json").version')
          if [ "$GITHUB_REF_NAME" != "v$version" ]; then
            echo "The tag must be v$version, as in package.json." >&2
            exit 1
          fi
      - name: Build and try the packages and the chart
        env:
          REGISTRY: ${{ vars.REGISTRY }}
        run: |
          npm ci --no-audit --no-fund
          npm run release -- --repository "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" ${REGISTRY:+--registry "$REGISTRY"}
      - uses: actions/upload-artifact@v7
        with:
          name: trivet-${{ github.ref_name }}
          path: release/
          if-no-files-found: error

  # Each image is built on its own architecture, so that it can be tried without emulation.
  image:
    needs: build
    strategy:
      matrix:
        include:
          - { architecture: amd64, runner: ubuntu-24.04 }
          - { architecture: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 30
    env:
      ARCHITECTURE: ${{ matrix.architecture }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Build the image
        run: |
          docker build --tag trivet --file deploy/Dockerfile \
            --label "org.opencontainers.image.source=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" .
      - name: Try the image
        timeout-minutes: 3
        run: |
          test "v$(docker run --rm trivet --version)" = "$GITHUB_REF_NAME"
          docker run --rm --entrypoint rclone trivet version
          docker run --rm --entrypoint sh trivet -ec '
            unset TRIVET_CONFIG TRIVET_DATA
            trivet dev --nodes 1 &
            until trivet set release works; do sleep 1; done
            test "$(trivet get release)" = works'
      - name: Save the image
        run: |
          tag=${GITHUB_REF_NAME#v}-$ARCHITECTURE
          docker tag trivet "trivet:$tag"
          docker save --output "trivet-image-$tag.tar" "trivet:$tag"
          sha256sum "trivet-image-$tag.tar" > "trivet-image-$tag.sha256"
      - uses: actions/upload-artifact@v7
        with:
          name: trivet-image-${{ github.ref_name }}-${{ matrix.architecture }}
          path: trivet-image-*
          if-no-files-found: error
