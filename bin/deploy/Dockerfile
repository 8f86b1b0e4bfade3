# Build from the repository's root: docker build -f bin/deploy/Dockerfile -t trialog .
# bin/deploy/release builds the same image, and supplies the stage rootfs itself.
FROM rust:1.100-bookworm AS build
WORKDIR /src
COPY . .
RUN bin/deploy/release --out /out rootfs

FROM scratch AS rootfs
COPY --from=build /out/rootfs/ /

FROM scratch
LABEL org.opencontainers.image.title=Trialog org.opencontainers.image.licenses=Apache-2.0
COPY --from=rootfs /files/ /
COPY --from=rootfs --chown=1000:1000 /volume/ /var/lib/
USER 1000:1000
# For `docker exec CONTAINER trialog status`.
ENV PATH=/
# KAFKA_LOG_DIRS, or log.dirs in a file, takes precedence over KAFKA_LOG_DIR.
ENV KAFKA_LOG_DIR=/var/lib/trialog/data
ENV TRIALOG_BIND_ALL=true
ENV TRIALOG_METRICS=0.0.0.0:9404
VOLUME /var/lib/trialog
EXPOSE 9092 9404
HEALTHCHECK --interval=5s --start-period=5m \
    CMD ["/trialog", "health"]
ENTRYPOINT ["/trialog"]
CMD ["start"]
