# The image that replaces Kafka's in tests. `bin/deploy/release kafka-image` supplies its context.
FROM scratch
LABEL org.opencontainers.image.title="Trialog for Kafka's test setups"
COPY files/ /
# Testcontainers modules edit the startup scripts, and write into the working directory.
COPY --chown=1000:1000 owned/ /
USER 1000:1000
WORKDIR /home/appuser
ENV PATH=/usr/bin
# KAFKA_LOG_DIRS, or log.dirs in a file, takes precedence over KAFKA_LOG_DIR.
ENV KAFKA_LOG_DIR=/var/lib/kafka/data
ENV TRIALOG_BIND_ALL=true
ENV TRIALOG_METRICS=0.0.0.0:9404
EXPOSE 9092
# No start period: a Compose file's own check would inherit it, and Docker checks only every 5 s during it.
HEALTHCHECK --interval=1s --retries=60 \
    CMD ["/trialog", "health"]
# No ENTRYPOINT: the modules of Java and Python would keep it in front of their command.
CMD ["/etc/kafka/docker/run"]
