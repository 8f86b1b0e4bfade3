# Build from the repository's root: docker build -f bin/deploy/Dockerfile -t trialog .
FROM rust:1.95-bookworm AS build
WORKDIR /src
COPY . .
RUN cargo install --locked --path bin --root /out

FROM debian:bookworm-slim
RUN useradd --uid 1000 --user-group --no-create-home trialog \
    && install -d -o trialog -g trialog /var/lib/trialog
# The authorities for an https OAuth issuer, and for commands without a trust store.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /out/bin/trialog /usr/local/bin/trialog
USER 1000:1000
# KAFKA_LOG_DIRS, or log.dirs in a file, takes precedence over KAFKA_LOG_DIR.
ENV KAFKA_LOG_DIR=/var/lib/trialog/data
ENV TRIALOG_BIND_ALL=true
ENV TRIALOG_METRICS=0.0.0.0:9404
VOLUME /var/lib/trialog
EXPOSE 9092 9404
# The base image has no HTTP client.
HEALTHCHECK --interval=5s --start-period=5m \
    CMD ["bash", "-c", "exec 3<>/dev/tcp/127.0.0.1/${TRIALOG_METRICS##*:} && printf 'GET /readyz HTTP/1.0\\r\\n\\r\\n' >&3 && grep -q ' 200 ' <&3"]
ENTRYPOINT ["trialog"]
CMD ["start"]
