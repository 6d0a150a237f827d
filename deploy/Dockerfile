# One node of Trivet, built from this clone: `docker build -t trivet -f deploy/Dockerfile .` in its root.
# docs/kubernetes.md says how to run it.

FROM rclone/rclone:1.76.1 AS rclone

FROM node:26-bookworm-slim AS build
# The dependencies come from the lock file, because installing the tarball would resolve them anew.
# LevelDB's binary is in its package, and nothing else needs a script.
WORKDIR /opt/trivet/lib/node_modules/trivet
COPY package.json package-lock.json ./
# Despite --omit=dev, npm puts the clone's Node below `scripts`, and the image has its own.
RUN npm ci --omit=dev --ignore-scripts --no-audit --no-fund && rm -rf scripts
WORKDIR /build
COPY package.json package-lock.json ./
RUN npm ci --ignore-scripts --no-audit --no-fund
COPY . .
# Node needs libatomic, which Debian's image lacks. Its folder depends on the processor.
RUN install -D -t /opt/libatomic /usr/lib/*-linux-gnu/libatomic.so.1
RUN npm pack --loglevel warn && tar -xzf trivet-*.tgz --strip-components 1 -C /opt/trivet/lib/node_modules/trivet

FROM debian:bookworm-slim
COPY --from=build /usr/local/bin/node /usr/local/bin/node
COPY --from=build /opt/libatomic /usr/lib
COPY --from=build /usr/local/LICENSE /usr/local/share/doc/node/LICENSE
# For backups to object storage. Debian's image has no CAs.
COPY --from=rclone /usr/local/bin/rclone /usr/local/bin/rclone
COPY --from=rclone /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/ca-certificates.crt
# The image of rclone does not contain its licence.
COPY deploy/LICENSE.rclone /usr/local/share/doc/rclone/LICENSE
COPY --from=build /opt/trivet /opt/trivet
# A new volume inherits the owner of its mount point.
RUN ln -s /opt/trivet/lib/node_modules/trivet/dist/cli/main.js /usr/local/bin/trivet \
 && useradd --uid 1000 --user-group --home-dir /var/lib/trivet trivet \
 && install -d -o trivet -g trivet -m 700 /var/lib/trivet /run/trivet
ENV NODE_ENV=production TRIVET_CONFIG=/etc/trivet/cluster.yml TRIVET_DATA=/var/lib/trivet TRIVET_LOG_OUTPUT=stdout
USER 1000:1000
WORKDIR /var/lib/trivet
EXPOSE 7001 7101
HEALTHCHECK --interval=10s --timeout=5s --start-period=60s CMD ["node", "/opt/trivet/lib/node_modules/trivet/deploy/health.js"]
# A node handles its signals itself and starts no processes, so it can be the first of its container.
ENTRYPOINT ["trivet"]
CMD ["start"]
