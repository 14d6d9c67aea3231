<Configuration status="ERROR">
  <Appenders>
    <Console name="log">
      <PatternLayout pattern="%d{ISO8601} %p %m (%c)%n"/>
    </Console>
  </Appenders>
  <Loggers>
    <Root level="WARN">
      <AppenderRef ref="log"/>
    </Root>
  </Loggers>
</Configuration>
